//! Packs spans in memory. Each field is stored as its difference from the previous span, which
//! usually takes one byte.

use ottla_base::ids::Timestamp;
use ottla_state::queues::DeadLetterCause;
use ottla_state::shard::Moment;
use prost::encoding::{decode_varint, encode_varint};

use crate::span::{BatchRef, Lock, LockKind, MemberId, Phase, Span};

type Fields = [i64; 11];

const HAS_KEY: i64 = 16;
const HAS_EXPIRY: i64 = 32;

pub(super) fn pack(spans: &[Span]) -> Box<[u8]> {
    let (mut bytes, mut previous) = (Vec::with_capacity(32 * spans.len()), Fields::default());
    for span in spans {
        for (field, previous) in to_fields(span).into_iter().zip(&mut previous) {
            let difference = field.wrapping_sub(std::mem::replace(previous, field));
            encode_varint(
                ((difference << 1) ^ (difference >> 63)).cast_unsigned(),
                &mut bytes,
            );
        }
    }
    bytes.as_slice().into()
}

pub(super) fn unpack(mut bytes: &[u8]) -> Vec<Span> {
    let (mut spans, mut fields) = (Vec::new(), Fields::default());
    while !bytes.is_empty() {
        for field in &mut fields {
            let zigzag = decode_varint(&mut bytes).expect("`pack` wrote the bytes");
            *field = field.wrapping_add((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
        spans.push(from_fields(fields));
    }
    spans
}

fn to_fields(span: &Span) -> Fields {
    let (code, time, holder) = match span.phase {
        Phase::Ready => (0, 0, 0),
        Phase::Delayed(due) => (1, due.0, 0),
        Phase::Blocked(due) => (2, due.0, 0),
        Phase::Settling => (3, 0, 0),
        Phase::Locked(it) => (
            4 + it.kind as i64,
            it.until.0.cast_signed(),
            it.holder.0.cast_signed(),
        ),
        Phase::Dead(cause) => (8 + cause as i64, 0, 0),
    };
    [
        code | span.key.map_or(0, |_| HAS_KEY) | span.expires.map_or(0, |_| HAS_EXPIRY),
        span.first,
        span.end,
        span.batch.first,
        span.batch.end,
        span.batch.bytes.try_into().expect("a batch's size fits"),
        span.deliveries.into(),
        span.key.unwrap_or(0).cast_signed(),
        span.expires.map_or(0, |it| it.0),
        time,
        holder,
    ]
}

fn from_fields(fields: Fields) -> Span {
    let [
        flags,
        first,
        end,
        batch_first,
        batch_end,
        bytes,
        deliveries,
        key,
        expires,
        time,
        holder,
    ] = fields;
    let (holder, until) = (
        MemberId(holder.cast_unsigned()),
        Moment(time.cast_unsigned()),
    );
    let locked = |kind| {
        Phase::Locked(Lock {
            holder,
            until,
            kind,
        })
    };
    Span {
        first,
        end,
        batch: BatchRef {
            first: batch_first,
            end: batch_end,
            bytes: bytes.try_into().expect("it was a usize"),
        },
        deliveries: deliveries.try_into().expect("it was an i16"),
        key: (flags & HAS_KEY != 0).then_some(key.cast_unsigned()),
        expires: (flags & HAS_EXPIRY != 0).then_some(Timestamp(expires)),
        phase: match flags % HAS_KEY {
            0 => Phase::Ready,
            1 => Phase::Delayed(Timestamp(time)),
            2 => Phase::Blocked(Timestamp(time)),
            3 => Phase::Settling,
            4 => locked(LockKind::Local),
            5 => locked(LockKind::Transferable),
            6 => locked(LockKind::Inherited),
            7 => locked(LockKind::Prefetched),
            8 => Phase::Dead(DeadLetterCause::Rejected),
            9 => Phase::Dead(DeadLetterCause::DeliveryLimit),
            10 => Phase::Dead(DeadLetterCause::Expired),
            11 => Phase::Dead(DeadLetterCause::InvalidSchedule),
            _ => Phase::Dead(DeadLetterCause::Unreadable),
        },
    }
}
