//! Inspects the replicas' segments: counts compaction events, injects corruption, and compares the
//! replicas at the end of a run.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{LogId, Offset, ReplicaId};
use ottla_log::TOPICS;
use ottla_log::disk::{Disk, Open};
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};
use ottla_protocol::record::{Record, read_records};
use ottla_replica::Replica;
use tokio::time::{Instant, sleep};

use super::table::Read;
use super::{Run, SETTLE_TIME_MAX, ms, pick};
use crate::cluster::replicas;
use crate::cluster::schedule::BROKERS;

/// Counts of the events observed in a run, summed over all replicas.
#[derive(Debug, Default)]
pub struct Coverage {
    /// The number of times that the end of a replica's cleaned segments advanced.
    cleanings: usize,
    /// The number of compaction passes that stopped short of their target offset.
    partial: usize,
    cuts: usize,
    /// The number of Raft log purges past the end of a replica's own log, each of which implies a
    /// copy of cleaned segments.
    pub copies: usize,
    mended: u64,
    pub commits: usize,
    pub aborts: usize,
    pub reads: usize,
}

impl Coverage {
    /// Returns whether the coverage targets are met. Segment copies are excluded, because waiting
    /// longer does not cause them.
    pub fn is_enough(&self) -> bool {
        let has_cleaned =
            self.cleanings >= 15 && self.partial > 0 && self.cuts >= 6 && self.mended > 0;
        has_cleaned && self.commits > 0 && self.aborts > 0 && self.reads >= 10
    }
}

/// The state of a replica at one poll.
#[derive(Clone, Copy, Default)]
struct Look {
    cleaned_end: Offset,
    cut: Option<LogId>,
    last: Option<LogId>,
}

/// Polls the replicas in an endless loop and updates the coverage counters.
pub async fn watch(run: Run) {
    let (stage, mut looks, mut mended) = (
        &run.context.clients,
        BTreeMap::<ReplicaId, Look>::new(),
        [0; BROKERS],
    );
    loop {
        sleep(ms(17)).await;
        let mut coverage = run.coverage.borrow_mut();
        for replica in (0..BROKERS).filter_map(|broker| stage.replica(broker)) {
            let (state, upto) = (replica.log().state(), replica.cleaning().upto);
            let now = Look {
                cleaned_end: replica.log().cleaned().end,
                cut: state.purged,
                last: state.last,
            };
            let before = looks.insert(replica.group().me(), now).unwrap_or_default();
            coverage.cleanings += usize::from(now.cleaned_end > before.cleaned_end);
            coverage.partial +=
                usize::from(now.cleaned_end > before.cleaned_end && now.cleaned_end < upto);
            coverage.cuts += usize::from(now.cut > before.cut);
            coverage.copies += usize::from(now.cut > before.last && upto > Offset(0));
        }
        for (broker, before) in stage.cluster.brokers.iter().zip(&mut mended) {
            let now = broker
                .running()
                .map_or(0, |running| running.metrics.mended_ranges.get());
            coverage.mended += now.saturating_sub(std::mem::replace(before, now));
        }
    }
}

/// Starts the step that follows the first fault once a replica has copied the cleaned segments but
/// has not yet installed the snapshot.
pub async fn open_gate_at_copy(run: &Run) {
    let stage = &run.context.clients;
    while stage.cluster.scenes_over() < 2 {
        sleep(ms(5)).await;
    }
    let has_copied =
        |replica: &Replica| replica.log().cleaned().end > replica.log().state().log_end_offset;
    let until = Instant::now() + ms(1_500);
    while Instant::now() < until && !stage.of_replicas(has_copied).contains(&true) {
        sleep(ms(2)).await;
    }
    stage.cluster.open_gate();
}

/// Flips bits in cleaned segments until the writers stop. Only one broker is affected, so that it
/// can repair its segments from the other replicas.
pub async fn flip_bits(run: Run) {
    let (context, broker) = (&run.context, pick(&[0, 1, 2], run.context.draw(3)));
    while !run.ends.get() {
        sleep(ms(100)).await;
        let Some(replica) = context
            .clients
            .replica(broker)
            .filter(|_| context.one_in(15))
        else {
            continue;
        };
        let dir = format!(
            "{TOPICS}/{}/{}/cleaned",
            replica.id().topic,
            replica.id().partition
        );
        let disk = context.clients.cluster.brokers[broker].disk();
        let files = disk
            .list(&dir)
            .unwrap_or_default()
            .into_iter()
            .filter(|file| file.name.ends_with(".log"));
        let Some(file) = files.min_by_key(|_| context.draw(u64::MAX)) else {
            continue;
        };
        let path = format!("{dir}/{}", file.name);
        let length = disk
            .open(&path, Open::ReadOnly)
            .and_then(|file| file.len())
            .unwrap_or(0);
        let (pos, bit) = (
            context.draw(length),
            context.draw(8).try_into().expect("small"),
        );
        let flipped = disk
            .flip_bit(&path, pos, bit)
            .and_then(|()| disk.set_cold(&path));
        tracing::info!(target: "ottla::schedule", broker, path, pos, bit, ?flipped, "a bit flips");
    }
}

/// Returns an error unless all replicas are fully compacted, have purged their Raft logs, and hold
/// the same records.
pub fn compare(run: &Run) -> Result<(), String> {
    let held = run
        .context
        .clients
        .of_replicas(|replica| table_of(run, replica));
    let held = held.into_iter().collect::<Result<Vec<_>, _>>()?;
    if held.len() < BROKERS || held.iter().any(|records| *records != held[0]) {
        let offsets: Vec<Vec<_>> = held
            .iter()
            .map(|records| records.iter().map(|it| it.offset).collect())
            .collect();
        return Err(format!("replica-divergence: they hold {offsets:?}"));
    }
    replicas::compare(&run.context.clients.cluster)
}

/// Checks one replica and returns the records that the other replicas must also hold.
fn table_of(run: &Run, replica: &Replica) -> Result<Vec<Record>, String> {
    let (log, who) = (replica.log(), format!("replica {}", replica.group().me()));
    let (start, cleaned, segments) = (
        replica.watermarks().log_start,
        log.cleaned(),
        log.segments(),
    );
    if segments
        .first()
        .is_some_and(|first| first.base_offset > cleaned.end.max(start))
    {
        return Err(format!(
            "compaction-loss: {who} has nothing between {cleaned:?} and {segments:?}"
        ));
    }
    if cleaned.end < log.state().log_end_offset || !replica.cleaning().is_done(cleaned) {
        return Err(format!(
            "{who} is not cleaned: {cleaned:?}, {:?}, {:?}",
            log.state(),
            replica.compaction_status()
        ));
    }
    if segments
        .iter()
        .any(|segment| segment.next_offset < cleaned.end)
    {
        return Err(format!(
            "{who} has not cut its Raft log: {cleaned:?}, {segments:?}"
        ));
    }
    let (records, markers) =
        cleaned_records(replica, start).map_err(|error| format!("{who}: {error}"))?;
    let read = Read {
        who: who.clone(),
        records,
        offsets: start.0..cleaned.end.0,
        sees_deletions: true,
    };
    run.history.borrow().check(&read)?;
    let (mut keys, expire) = (BTreeSet::new(), run.delete_retention() < SETTLE_TIME_MAX);
    for record in &read.records {
        if !keys.insert(&record.key) {
            return Err(format!("{who} keeps an older record beside {record:?}"));
        }
        if expire && record.value.is_none() && record.offset + 1 < cleaned.end.0 {
            return Err(format!("{who} keeps the tombstone {record:?}: {cleaned:?}"));
        }
    }
    // A transaction marker may be kept for records below the log start offset, and those leftover
    // records differ between replicas. Compare markers only if the log starts at 0.
    Ok(read
        .records
        .into_iter()
        .chain(markers.into_iter().filter(|_| start == Offset(0)))
        .collect())
}

/// Returns the records and transaction markers in a replica's cleaned segments, starting at `from`.
fn cleaned_records(replica: &Replica, from: Offset) -> Result<(Vec<Record>, Vec<Record>), String> {
    let (log, mut records, mut markers) = (replica.log(), Vec::new(), Vec::new());
    let mut left = log.local_log_start_offset()..log.cleaned().end;
    while !left.is_empty() {
        let mut lent = log
            .read_cleaned_chunk(left.clone(), 1 << 20)
            .map_err(|error| error.to_string())?;
        left.start = lent.next;
        while !lent.entries.is_empty() {
            let header = BatchHeader::parse(&lent.entries).expect("an entry has a header");
            let batch = lent.entries.split_to(header.size_bytes());
            // Skip placeholder batches, which consist of only a header.
            if batch.len() > HEADER_BYTES {
                let read = read_records(&batch, 1 << 20)
                    .expect("a batch")
                    .map(|record| record.expect("a record"));
                let kept = if header.is_control() {
                    &mut markers
                } else {
                    &mut records
                };
                kept.extend(read.filter(|record| record.offset >= from.0));
            }
        }
    }
    Ok((records, markers))
}
