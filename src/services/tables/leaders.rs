//! A table's partitions that this broker leads: it notices their new records, and keeps the table's
//! progress in their logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use ottla_raft::reserve::Purpose;
use ottla_replica::Replica;
use ottla_replica::watermarks::{ReadyList, Watermarks};
use ottla_state::partition::Command;
use ottla_state::tables::{Mark, TableCommand, TableProgress};
use tokio::time::{Instant, sleep_until, timeout};

use crate::environment::{Environment, View};
use crate::error::{Error, Result};
use crate::messages::{Check, Request, Stop, Verdict};
use crate::peers;
use crate::progress::Position;
use crate::runtime::{Led, Runtime};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const CONCURRENT_COMMANDS: usize = 128;
/// The committer may have changed, so it is told again after this long, or a tenth of the interval.
const REMINDER_MIN: Duration = Duration::from_secs(2);

/// A partition whose leader is this broker.
pub(crate) struct Leader<'a> {
    view: &'a View,
    pub(crate) replica: Arc<Replica>,
    pub(crate) led: Led,
}

impl<'a> Leader<'a> {
    pub(crate) fn find(
        environment: &Environment,
        view: &'a View,
        runtime: &Runtime,
        partition: i32,
    ) -> Option<Self> {
        let replica = environment.context.replicas.get(view.id(partition));
        let serving = replica.filter(|it| view.is_active() && !it.is_restoring());
        let Some((term, replica)) =
            serving.and_then(|it| Some((it.term().or(it.term_to_propose())?, it)))
        else {
            runtime.led.lock().remove(&partition);
            return None;
        };
        let known = runtime.led.lock().get(&partition).copied();
        let is_earlier = view.is_earlier(partition);
        let led = known.filter(|it| it.term == term).unwrap_or_else(|| {
            let new = Led {
                term,
                mark: environment.random(),
                first_offset: if is_earlier { replica.log_start().0 } else { 0 },
                behind_since: known.and_then(|it| it.behind_since),
                exported: None,
                rests_until: None,
            };
            // Another task may have come first, and a term must have one id.
            let mut all = runtime.led.lock();
            *all.entry(partition)
                .and_modify(|it| *it = if it.term < term { new } else { *it })
                .or_insert(new)
        });
        Some(Self { view, replica, led })
    }

    pub(crate) fn partition(&self) -> i32 {
        self.replica.id().partition.0
    }

    pub(crate) fn update(&self, runtime: &Runtime, change: impl FnOnce(&mut Led)) {
        runtime.led.lock().get_mut(&self.partition()).map(change);
    }

    fn progress(&self) -> Option<TableProgress> {
        let machine = self.replica.machine().lock();
        machine
            .table()
            .filter(|it| it.since == self.view.table.since)
            .cloned()
    }

    /// Returns the table's position as this log knows it.
    pub(crate) fn recorded(&self) -> Position {
        let (offset, start) = self
            .progress()
            .map_or((self.led.first_offset, self.led.first_offset), |it| {
                (it.committed, it.start)
            });
        Position {
            offset,
            start,
            ..Position::default()
        }
    }

    /// Returns whether a table at `position` is not up to date.
    pub(crate) fn is_ahead_of(&self, position: &Position, marks: &Watermarks) -> bool {
        marks.last_stable().0 > position.offset
            || (self.view.is_compacted && marks.log_start.0 > position.start)
    }

    pub(crate) fn verdict(&self, position: Option<&Position>) -> Verdict {
        let offset = position.map_or_else(|| self.recorded().start, |it| it.offset);
        // A partition that is newer than the table began without any compaction.
        let unrecorded = if self.view.is_earlier(self.partition()) {
            i64::MAX
        } else {
            0
        };
        let compacted = self.progress().map_or(unrecorded, |it| it.compacted);
        let has_gaps =
            !self.view.is_compacted && self.replica.cleaning().upto.0 > offset.max(compacted);
        let stop = match (position, self.progress()) {
            (_, Some(progress)) if progress.committed > offset => Stop::Behind,
            (Some(position), it) if !it.as_ref().is_some_and(|it| it.has(position.evidence())) => {
                Stop::Diverged
            }
            _ if has_gaps => Stop::Compacted,
            _ => return self.lag_from(offset),
        };
        // A deposed leader lacks its successor's marks.
        self.replica
            .term()
            .map_or(Verdict::Unavailable, |_| Verdict::Stops(stop))
    }

    pub(crate) fn lag_from(&self, offset: i64) -> Verdict {
        let marks = self.replica.watermarks();
        let offsets = (marks.last_stable().0 - offset).max(0);
        let waited = self
            .led
            .behind_since
            .filter(|_| offsets > 0)
            .map_or(0, |it| it.elapsed().as_millis());
        Verdict::Continues {
            offsets,
            lost: if self.view.is_compacted {
                0
            } else {
                (marks.log_start.0 - offset).max(0)
            },
            lag_ms: waited.try_into().unwrap_or(i64::MAX),
        }
    }

    /// Commits that the table has reached `position`, and that this leader may read up to `end`.
    /// Returns the id of its mark.
    pub(crate) async fn record(&self, position: &Position, end: Option<i64>) -> Result<u64> {
        let command = Command::Table(TableCommand {
            since: self.view.table.since,
            is_append: !self.view.is_compacted,
            committed: position.offset,
            start: position.start,
            committed_mark: position.mark,
            compacted: if self.view.is_earlier(self.partition()) {
                self.replica.cleaning().upto.0
            } else {
                0
            },
            mark: end.map(|end| Mark {
                id: self.led.mark,
                end,
            }),
        });
        let committed =
            (self.replica).command_in_term(self.led.term, Purpose::Commands, command.encode());
        let why = match timeout(COMMAND_TIMEOUT, committed).await {
            Ok(Ok(())) if self.progress().is_some() => return Ok(self.led.mark),
            Ok(Ok(())) => "a later table has replaced this one".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it has no quorum".to_owned(),
        };
        Err(Error::failed(format!(
            "partition {}: {why}",
            self.partition()
        )))
    }

    /// Records the position unless the log has it.
    pub(crate) async fn settle(&self, runtime: &Runtime, position: &Position) {
        let recorded = self.recorded();
        if (recorded.offset, recorded.start) == (position.offset, position.start)
            || self.record(position, None).await.is_ok()
        {
            let exported = self.led.exported.filter(|it| position.offset >= it.0);
            self.update(runtime, |it| {
                it.behind_since = it
                    .behind_since
                    .map(|since| exported.map_or(since, |it| it.1.max(since)))
            });
        }
        runtime.look_at([self.partition()]);
    }
}

/// Judges partitions by their positions in the table.
pub(crate) async fn check(
    environment: &Environment,
    view: &View,
    runtime: &Runtime,
    positions: BTreeMap<i32, Option<Position>>,
    purpose: Check,
) -> BTreeMap<i32, Verdict> {
    let check = |(partition, position): (i32, Option<Position>)| async move {
        let Some(leader) = Leader::find(environment, view, runtime, partition) else {
            return (partition, Verdict::Unavailable);
        };
        let verdict = match purpose {
            Check::Lag => leader.lag_from(leader.recorded().offset),
            _ => leader.verdict(position.as_ref()),
        };
        if let (Verdict::Continues { .. }, Some(position), Check::Record) =
            (verdict, position, purpose)
        {
            leader.settle(runtime, &position).await;
        }
        (partition, verdict)
    };
    futures::stream::iter(positions)
        .map(check)
        .buffer_unordered(CONCURRENT_COMMANDS)
        .collect()
        .await
}

/// Tells the committer while the table lacks records. A busy partition wakes it once in each round.
pub(crate) async fn watch(environment: &Arc<Environment>, name: &str, runtime: &Runtime) {
    let (ready, mut reminder) = (ReadyList::new(), None);
    loop {
        tokio::select! {
            biased;
            () = runtime.wake_watcher.notified() => {}
            () = ready.wait() => {}
            () = sleep_until(reminder.unwrap_or_else(Instant::now)), if reminder.is_some() => {}
        }
        let Some(view) = environment.view(name) else {
            continue;
        };
        let mut changed = std::mem::take(&mut *runtime.changed.lock());
        changed.extend(
            ready
                .take()
                .into_iter()
                .filter_map(|it| i32::try_from(it).ok()),
        );
        let (mut unrecorded, mut has_news) = (Vec::new(), false);
        for leader in changed
            .into_iter()
            .filter_map(|it| Leader::find(environment, &view, runtime, it))
        {
            let (position, token) = (
                leader.recorded(),
                leader.partition().unsigned_abs() as usize,
            );
            let is_behind = leader.is_ahead_of(&position, &leader.replica.watermarks())
                || leader.is_ahead_of(
                    &position,
                    &leader
                        .replica
                        .watermarks_at(Instant::now(), Some((&ready, token))),
                );
            leader.update(runtime, |it| {
                it.behind_since = is_behind.then(|| it.behind_since.unwrap_or_else(Instant::now))
            });
            has_news |= is_behind;
            // Later, no leader could tell what was deleted or compacted before the table began.
            if leader.progress().is_none() && (is_behind || view.is_earlier(leader.partition())) {
                unrecorded.push((leader, position));
            }
        }
        let recorded = futures::stream::iter(unrecorded).for_each_concurrent(
            CONCURRENT_COMMANDS,
            |(leader, position)| async move {
                // The first export records it too.
                drop(leader.record(&position, None).await);
            },
        );
        recorded.await;

        if has_news || reminder.is_some_and(|it| it <= Instant::now()) {
            let is_behind = runtime
                .led
                .lock()
                .values()
                .any(|it| it.behind_since.is_some());
            if let Some(committer) = environment.committer(&view).filter(|_| is_behind) {
                drop(peers::call::<()>(environment, committer, &view, Request::Due).await);
            }
            let pause = REMINDER_MIN.max(Duration::from_millis(view.config.commit_ms / 10));
            reminder = is_behind.then(|| Instant::now() + pause);
        }
    }
}
