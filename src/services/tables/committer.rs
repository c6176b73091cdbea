//! Decides when this broker runs a table's next round.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_admin_client::tables::TableState;
use ottla_base::printable::shown;
use tokio::time::{Instant, sleep_until};

use crate::environment::{Environment, View};
use crate::error::Result;
use crate::round::{Next, Round};
use crate::runtime::Runtime;

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often a table that exports nothing looks for a new controller leader.
const INACTIVE_CHECK: Duration = Duration::from_secs(5);

/// When the next round runs. A new committer runs one at once, to learn the table's state.
#[derive(Default)]
struct Schedule {
    /// The metadata of the last round.
    seen: Option<View>,
    /// When the last export began.
    exported: Option<Instant>,
    /// When a backlog or a failure makes an export due.
    retry: Option<Instant>,
    maintenance: Option<Instant>,
    failures: u32,
}

impl Schedule {
    fn export_time(&self, view: &View, is_due: bool, now: Instant) -> Option<Instant> {
        let interval = Duration::from_millis(view.config.commit_ms);
        self.retry
            .or(is_due.then(|| self.exported.map_or(now, |it| it + interval)))
    }

    fn update(&mut self, outcome: &Result<Next>, now: Instant) {
        let has_failed = outcome.as_ref().map_or(true, |it| it.problem.is_some());
        self.failures = if has_failed { self.failures + 1 } else { 0 };
        let pause = (RETRY_PAUSE_MIN * (1 << self.failures.min(8))).min(RETRY_PAUSE_MAX);
        let next = outcome.as_ref().ok();
        self.retry = match next.is_some_and(|it| it.has_more) {
            true => Some(now),
            false => has_failed.then(|| now + pause),
        };
        self.maintenance = next.and_then(|it| now.checked_add(it.maintenance?));
    }
}

pub(crate) async fn run(environment: &Arc<Environment>, name: &str, runtime: &Runtime) {
    let mut schedule = Schedule::default();
    loop {
        let view = environment
            .view(name)
            .filter(|it| it.table.since == runtime.since);
        let now = Instant::now();
        let mut wake = view
            .as_ref()
            .filter(|it| !it.is_active())
            .map(|_| now + INACTIVE_CHECK);
        if let Some(view) =
            view.filter(|it| environment.committer(it) == Some(environment.context.broker))
        {
            if runtime.is_outdated.swap(false, Ordering::SeqCst)
                || schedule.seen.as_ref() != Some(&view)
            {
                schedule.maintenance = Some(now);
                schedule.retry = schedule.retry.map(|_| now);
            }
            let export = schedule.export_time(&view, runtime.is_due.load(Ordering::SeqCst), now);
            wake = [wake, export, schedule.maintenance]
                .into_iter()
                .flatten()
                .min();
            if wake <= Some(now) && wake.is_some() {
                let exports = export.is_some_and(|it| it <= now);
                if exports {
                    runtime.is_due.store(false, Ordering::SeqCst);
                    schedule.exported = Some(now);
                }
                let outcome = Box::pin(Round::run(environment, &view, runtime, exports)).await;
                let retry = schedule.retry.filter(|_| !exports);
                schedule.update(&outcome, Instant::now());
                (schedule.seen, schedule.retry) = (Some(view), schedule.retry.or(retry));
                report(name, runtime, outcome, exports);
                continue;
            }
        } else {
            schedule = Schedule::default();
            *runtime.report.lock() = None;
        }
        tokio::select! {
            biased;
            () = runtime.wake_committer.notified() => {}
            () = sleep_until(wake.unwrap_or(now)), if wake.is_some() => {}
        }
    }
}

/// Only an export shows that a problem is over.
fn report(table: &str, runtime: &Runtime, outcome: Result<Next>, has_exported: bool) {
    let problem = outcome.map_or_else(Some, |it| it.problem);
    let before = {
        let mut report = runtime.report.lock();
        let stored = &mut report.get_or_insert_default().problem;
        if problem.is_none() && !has_exported {
            return;
        }
        std::mem::replace(stored, problem.clone()).map(|it| it.state)
    };
    match problem {
        Some(it) if before == Some(it.state) => {}
        Some(it) if it.state == TableState::Failing => tracing::warn!(
            table,
            why = shown(&it.message),
            "a table could not commit; will retry"
        ),
        Some(it) => tracing::warn!(
            table,
            state = it.state.name(),
            why = shown(&it.message),
            "a table has stopped"
        ),
        None if before.is_some() => tracing::info!(table, "a table commits again"),
        None => {}
    }
}
