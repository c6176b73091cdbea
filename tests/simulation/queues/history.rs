//! What the clients of a share group observed. Times are wall-clock milliseconds.

use std::collections::BTreeMap;

use ottla_protocol::record::Record;

pub use crate::history::Position;

/// A record that a producer wrote.
#[derive(Clone, Debug)]
pub struct WrittenRecord {
    pub record: Record,
    pub schedule: Schedule,
    /// When the commit was requested, or the batch was sent if it is not transactional. `None` if
    /// the transaction is open or aborted.
    pub committed_at: Option<i64>,
}

/// The meaning of a record's schedule header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schedule {
    None,
    DeliverAt(i64),
    ExpiresAt(i64),
    Malformed,
}

/// An acknowledgement type, with its value on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckType {
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// The response to an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckResult {
    /// No response arrived.
    Unanswered,
    /// The response had an error after which the acknowledgement may still take effect.
    Unknown,
    /// The acknowledgement did not take effect.
    Refused,
    /// Success, with the time of the response.
    Confirmed(i64),
}

/// An acknowledgement that ends a delivery.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    pub kind: AckType,
    pub sent_at: i64,
    pub result: AckResult,
}

/// One acquisition of a record. The broker locked it between `fetched_at` and `received_at`.
#[derive(Clone, Debug)]
pub struct Delivery {
    #[expect(dead_code, reason = "violations show it")]
    pub member: String,
    pub position: Position,
    pub count: i16,
    pub fetched_at: i64,
    pub received_at: i64,
    /// The earliest time at which the lock may expire.
    pub locked_until: i64,
    /// The leader epoch, if the broker reported the same one before and after the fetch.
    pub leader_epoch: Option<i32>,
    pub ack: Option<Ack>,
}

impl Delivery {
    /// Returns the time up to which the member certainly held the lock, unless the leader changed.
    /// Only a response proves that the connection, and therefore the session, was still open.
    pub fn held_until(&self) -> Option<i64> {
        let ack = self.ack.filter(|ack| ack.result != AckResult::Unanswered)?;
        Some(ack.sent_at.min(self.locked_until))
    }

    /// Returns the acknowledgement if it has one of these types and may have taken effect.
    pub fn possible_ack(&self, kinds: &[AckType]) -> Option<Ack> {
        self.ack
            .filter(|ack| kinds.contains(&ack.kind) && ack.result != AckResult::Refused)
    }

    /// Returns when an acknowledgement of one of these types was sent and confirmed.
    pub fn confirmed_ack(&self, kinds: &[AckType]) -> Option<(i64, i64)> {
        let ack = self.possible_ack(kinds)?;
        match ack.result {
            AckResult::Confirmed(at) => Some((ack.sent_at, at)),
            _ => None,
        }
    }
}

/// A fetch that failed or got no response. It may have used up a delivery attempt of any record.
#[derive(Clone, Copy, Debug)]
pub struct FailedFetch {
    pub partition: i32,
    pub sent_at: i64,
    pub failed_at: i64,
}

#[derive(Default)]
pub struct GroupHistory {
    /// All deliveries, in the order of their responses, each with the record as it was received.
    pub deliveries: Vec<(Delivery, Record)>,
    pub failed_fetches: Vec<FailedFetch>,
    /// For each partition, the increasing start offsets that were reported, with their times.
    pub start_offsets: BTreeMap<i32, Vec<(i64, i64)>>,
    /// The offset to which each partition was last reset, if any.
    pub reset_offsets: BTreeMap<i32, i64>,
    /// The dead letters, by the position of their source records.
    pub dead_letters: BTreeMap<Position, Vec<Record>>,
    pub renewals: usize,
    /// The violations that the clients detected during the run.
    pub violations: Vec<String>,
}

impl GroupHistory {
    /// Returns the highest start offset that was reported for a partition.
    pub fn start_offset(&self, partition: i32) -> i64 {
        let last = self.start_offsets.get(&partition).and_then(|it| it.last());
        last.map_or(0, |(offset, _)| *offset)
    }

    /// Returns when a start offset above `position` was first reported.
    pub fn passed_at(&self, (partition, offset): Position) -> Option<i64> {
        let reports = self.start_offsets.get(&partition)?;
        let first = reports.iter().find(|(start, _)| *start > offset)?;
        Some(first.1)
    }
}

/// How often a run exercised each behavior.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    pub faults: usize,
    pub snapshots: usize,
    pub accepted: usize,
    pub released: usize,
    pub rejected: usize,
    pub renewals: usize,
    pub refused: usize,
    /// Acknowledgements whose outcome the worker never learned.
    pub indeterminate: usize,
    /// Deliveries whose worker vanished.
    pub abandoned: usize,
    pub dead_letters: usize,
}

impl Coverage {
    pub fn add(&mut self, history: &GroupHistory) {
        self.renewals += history.renewals;
        self.dead_letters += history.dead_letters.len();
        for (delivery, _) in &history.deliveries {
            let counter = match delivery.ack.map(|ack| (ack.result, ack.kind)) {
                None => &mut self.abandoned,
                Some((AckResult::Refused, _)) => &mut self.refused,
                Some((AckResult::Unanswered | AckResult::Unknown, _)) => &mut self.indeterminate,
                Some((AckResult::Confirmed(_), AckType::Accept)) => &mut self.accepted,
                Some((AckResult::Confirmed(_), AckType::Reject)) => &mut self.rejected,
                Some((AckResult::Confirmed(_), _)) => &mut self.released,
            };
            *counter += 1;
        }
    }
}

/// Returns the value of a record's last header with this name, as text.
pub fn header<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    let header = record.headers.iter().rfind(|it| it.key == name)?;
    std::str::from_utf8(header.value.as_deref()?).ok()
}
