//! A table's status and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_admin_client::tables::{TableState, TableStatus};
use ottla_metrics::TableStats;

use crate::environment::{Environment, View};
use crate::error::{Error, Result};
use crate::leaders::Leader;
use crate::messages::{Check, Verdict};
use crate::progress::Progress;
use crate::runtime::{Report, Runtime};
use crate::standing::{self, Standing};
use crate::totals::Totals;
use crate::{peers, round};

const LOAD_TIMEOUT: Duration = Duration::from_secs(4);

fn state_of(view: &View, report: &Report) -> TableState {
    match &report.problem {
        _ if view.table.is_dropping => TableState::Dropping,
        Some(problem) => problem.state,
        None if view.partitions.is_none() => TableState::TopicDeleted,
        None if !view.config.is_enabled => TableState::Disabled,
        None if report.totals.is_none() => TableState::Starting,
        None => TableState::Running,
    }
}

/// Returns the status that this broker knows without asking anyone.
pub(crate) fn of(environment: &Environment, view: &View, report: Report) -> TableStatus {
    let (state, totals) = (state_of(view, &report), report.totals.unwrap_or_default());
    TableStatus {
        name: view.name.clone(),
        state,
        problem: report.problem.map(|it| it.message),
        has_latest_values: view.is_compacted,
        rows: totals.rows,
        data_files: totals.files,
        size_bytes: totals.bytes,
        bad_records: totals.bad_records,
        last_error: report.last_error.filter(|_| totals.bad_records > 0),
        lost_offsets: totals.lost_offsets,
        committed_at_ms: totals.committed_at_ms,
        location: environment.warehouse.location(&view.name),
        metadata_location: totals.metadata_location,
        namespace: environment.namespace.clone(),
        has_external_catalog: environment.catalog.is_some(),
        ..TableStatus::default()
    }
}

/// Loads the table and asks its leaders, so that an idle table's status is current too.
pub(crate) async fn describe(
    environment: &Arc<Environment>,
    view: &View,
    runtime: &Runtime,
) -> TableStatus {
    let (mut report, mut progress, mut verdicts) = (
        runtime.report.lock().clone().unwrap_or_default(),
        None,
        BTreeMap::new(),
    );
    let inspection = inspect(environment, view, &mut report, &mut progress, &mut verdicts);
    if let Err(problem) = Box::pin(inspection).await {
        // An idle table has no rounds, so its metrics may not show this yet.
        if report.problem.is_none() && problem.state != TableState::Failing {
            runtime.request_round();
        }
        report.problem = Some(problem);
        verdicts.clear();
    }
    let mut status = of(environment, view, report);
    if let Some(progress) = progress {
        status.has_latest_values = !progress.identity.is_append;
        status.columns = progress
            .columns
            .fields
            .iter()
            .map(|it| (it.name.clone(), it.type_name()))
            .collect();
    }
    if view.is_active() && verdicts.is_empty() {
        verdicts = peers::check(environment, view, &BTreeMap::new(), Check::Lag).await;
    }
    for partition in 0..view.partitions.filter(|_| view.is_active()).unwrap_or(0) {
        match verdicts.get(&partition) {
            Some(Verdict::Continues {
                offsets,
                lost,
                lag_ms,
            }) => {
                status.lag_offsets += offsets;
                status.lost_offsets += lost;
                status.lag_ms = status.lag_ms.max(*lag_ms);
            }
            Some(Verdict::Stops(_)) => {}
            None | Some(Verdict::Unavailable) => status.unavailable_partitions += 1,
        }
    }
    if status.state == TableState::Running && status.unavailable_partitions > 0 {
        status.state = TableState::Failing;
    }
    status
}

async fn inspect(
    environment: &Arc<Environment>,
    view: &View,
    report: &mut Report,
    found: &mut Option<Progress>,
    verdicts: &mut BTreeMap<i32, Verdict>,
) -> Result<()> {
    let load = async || {
        let slow = || Err(Error::failed("the store or the catalog does not respond"));
        let loaded = tokio::time::timeout(LOAD_TIMEOUT, environment.load(&view.name)).await;
        loaded.unwrap_or_else(|_| report.problem.clone().map_or_else(slow, Err))
    };
    let loaded = load().await?;
    let (metadata, location) = (
        loaded.as_ref().map(|it| &it.metadata),
        environment.warehouse.location(&view.name),
    );
    let (identity, is_dropping) = (environment.identity(view), view.table.is_dropping);
    let standing = standing::judge(metadata, &view.table, &identity, &location);
    // A stopped table can still be read, but one that is being replaced has nothing yet.
    let shown = metadata.filter(|_| !matches!(standing, Ok(Standing::Replaceable(_))));
    *found = shown.and_then(|it| standing::owned(it, &identity, &location).ok());
    report.totals = loaded
        .as_ref()
        .zip(found.as_ref())
        .map(|(loaded, progress)| Totals::of(loaded, progress));
    if is_dropping {
        return Ok(());
    }
    round::check_topic(environment, view, None)?;
    let Standing::Current(progress) = standing? else {
        return Ok(());
    };
    round::check_topic(environment, view, Some(&progress))?;
    if view.is_active() {
        *verdicts = peers::check(environment, view, &progress.positions, Check::Judge).await;
    }
    if let Err(stop) = round::check_verdicts(verdicts) {
        // A commit may have come between.
        let again = tokio::time::timeout(LOAD_TIMEOUT, environment.reload(&view.name)).await;
        if again.is_ok_and(|it| {
            it.and_then(|it| Progress::read(&it.metadata))
                .is_ok_and(|it| it.round == progress.round)
        }) {
            return Err(stop);
        }
        verdicts.clear();
    }
    Ok(())
}

pub(crate) fn metrics(environment: &Environment) -> BTreeMap<String, TableStats> {
    let runtimes = environment.runtimes.lock().clone();
    let stats = |(name, runtime): (String, Arc<Runtime>)| {
        let view = environment.view(&name)?;
        let report = runtime.report.lock().clone();
        let report =
            report.filter(|_| environment.committer(&view) == Some(environment.context.broker));
        let totals = report.as_ref().and_then(|it| it.totals.as_ref());
        let mut stats = TableStats {
            commit_seconds: (view.config.commit_ms / 1_000).cast_signed(),
            state: report
                .iter()
                .map(|it| (state_of(&view, it).name(), 1))
                .collect(),
            rows: totals.map(|it| it.rows),
            bad_records: totals.map(|it| it.bad_records),
            lost_offsets: totals.map(|it| it.lost_offsets),
            ..TableStats::default()
        };
        let behind = Vec::from_iter(
            runtime
                .led
                .lock()
                .iter()
                .filter(|it| it.1.behind_since.is_some())
                .map(|it| *it.0),
        );
        for leader in behind
            .into_iter()
            .filter_map(|it| Leader::find(environment, &view, &runtime, it))
        {
            if let Verdict::Continues {
                offsets, lag_ms, ..
            } = leader.lag_from(leader.recorded().offset)
            {
                stats.lag_offsets += offsets;
                stats.lag_seconds = stats.lag_seconds.max(lag_ms / 1_000);
            }
        }
        Some((name, stats))
    };
    runtimes.into_iter().filter_map(stats).collect()
}
