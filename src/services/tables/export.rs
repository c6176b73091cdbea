//! A broker's part of a round: it writes the new records of the partitions that it leads as files.

mod append;
mod encoder;
mod latest;
mod reader;
mod records;
mod schemas;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use encoder::Encoder;
use ottla_base::flaws::Flaw;
use ottla_base::sync::end_broker_on_panic;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::environment::{Environment, View};
use crate::error::{Error, Result};
use crate::file::EncodedFile;
use crate::iceberg::manifest::DataFile;
use crate::leaders::Leader;
use crate::messages::{Assignment, Check, Exported, Poll, Positions, Verdict};
use crate::progress::Position;
use crate::runtime::{Job, Runtime};

/// An export reads for this long, and leaves the rest of a backlog to the next round.
const READ_TIME: Duration = Duration::from_secs(10);
const POLL_TIME: Duration = Duration::from_secs(5);

/// Starts an export in place of an earlier one, and waits for a while.
pub(crate) async fn poll(
    environment: &Arc<Environment>,
    view: View,
    runtime: &Arc<Runtime>,
    assignment: Assignment,
) -> Result<Poll> {
    let of_job = |job: &Job| (Arc::clone(&job.steps), job.result.clone());
    let running = runtime
        .export
        .lock()
        .as_ref()
        .filter(|it| it.attempt == assignment.attempt)
        .map(of_job);
    let (steps, mut result) = running.unwrap_or_else(|| {
        let job = start(
            Arc::clone(environment),
            view,
            Arc::clone(runtime),
            assignment,
        );
        let (shared, earlier) = (of_job(&job), runtime.export.lock().replace(job));
        drop(earlier);
        shared
    });
    match timeout(POLL_TIME, result.wait_for(Option::is_some)).await {
        Ok(Ok(done)) => done
            .clone()
            .expect("it was awaited")
            .map(|it| Poll::Done(it.into())),
        Ok(Err(_)) => Err(Error::failed("another committer has started a round")),
        Err(_) => Ok(Poll::Running(steps.load(Ordering::Relaxed))),
    }
}

fn start(
    environment: Arc<Environment>,
    view: View,
    runtime: Arc<Runtime>,
    assignment: Assignment,
) -> Job {
    let (attempt, steps, (done, result)) =
        (assignment.attempt, Arc::default(), watch::channel(None));
    let counted = Arc::clone(&steps);
    let task = end_broker_on_panic("a table's export", async move {
        let export = Export {
            environment: &environment,
            view: &view,
            runtime: &runtime,
            assignment: &assignment,
            steps: &counted,
            deadline: Instant::now(),
            out: Exported::default(),
        };
        drop(done.send(Some(Box::pin(export.run()).await)));
    });
    Job {
        attempt,
        steps,
        result,
        _task: JoinSet::from_iter([task]),
    }
}

struct Export<'a> {
    environment: &'a Environment,
    view: &'a View,
    runtime: &'a Runtime,
    assignment: &'a Assignment,
    steps: &'a AtomicU64,
    deadline: Instant,
    out: Exported,
}

impl<'a> Export<'a> {
    async fn run(mut self) -> Result<Exported> {
        let (environment, assignment) = (self.environment, self.assignment);
        let (me, location) = (
            environment.context.broker,
            environment.warehouse.location(&self.view.name),
        );
        if location != assignment.location {
            let theirs = &assignment.location;
            return Err(Error::failed(format!(
                "broker {me} has the table at {location}, and not at {theirs}: give all brokers the same storage.url and tables.url"
            )));
        }
        if assignment.is_append == self.view.is_compacted {
            return Err(Error::failed(format!(
                "the topic has another cleanup.policy on broker {me}"
            )));
        }
        let mut due = self.judge().await;
        if due.is_empty()
            || self
                .out
                .verdicts
                .values()
                .any(|it| matches!(it, Verdict::Stops(_)))
        {
            return Ok(self.out);
        }
        // Those that have waited longest come first, so that one backlog does not starve the others.
        due.sort_by_key(|it| it.0.led.exported.map(|it| it.1));
        self.steps.store(0, Ordering::Relaxed);
        let _rewrite = match assignment.is_append {
            true => None,
            false => Some(environment.rewrites.acquire().await),
        };
        let _slot = environment.slots.acquire().await;
        self.step();
        self.deadline = Instant::now() + READ_TIME;
        match assignment.is_append {
            true => Box::pin(self.append(due)).await?,
            false => Box::pin(self.rewrite(due)).await?,
        }
        Ok(self.out)
    }

    /// Returns the partitions that have something to export, each with its position.
    async fn judge(&mut self) -> Vec<(Leader<'a>, Position)> {
        let (environment, view, runtime) = (self.environment, self.view, self.runtime);
        self.step();
        let (mut due, mut others) = (Vec::new(), Positions::new());
        for (partition, position) in &self.assignment.positions {
            let leader = Leader::find(environment, view, runtime, *partition);
            let verdict = leader
                .as_ref()
                .map_or(Verdict::Unavailable, |it| it.verdict(position.as_ref()));
            self.out.verdicts.insert(*partition, verdict);
            if let (Some(leader), Verdict::Continues { .. }) = (leader, verdict) {
                let from = position.unwrap_or_else(|| leader.recorded());
                if leader.is_ahead_of(&from, &leader.replica.watermarks()) {
                    due.push((leader, from));
                } else if leader.led.behind_since.is_some() {
                    others.insert(*partition, *position);
                }
            }
        }
        // These have missed the news of the last commit.
        crate::leaders::check(environment, view, runtime, others, Check::Record).await;
        due
    }

    fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    fn is_out_of_time(&mut self) -> bool {
        let is_over = Instant::now() >= self.deadline;
        self.out.has_more |= is_over;
        is_over
    }

    /// Keeps the failure of a partition from ending the export.
    fn or_report<T>(&mut self, outcome: Result<T>) -> Option<T> {
        outcome
            .map_err(|it| self.out.problem.get_or_insert(it))
            .ok()
    }

    /// Creates an encoder that knows the schemas of all records that are committed by now.
    async fn encoder(&self) -> Result<Box<Encoder>> {
        self.environment.catch_up().await?;
        let registry = schemas::Registry::new(
            &self.environment.context,
            self.view,
            &self.assignment.columns,
        );
        let (columns, proposal) = (self.assignment.columns.clone(), self.out.proposal.clone());
        let file_bytes = self.environment.file_bytes;
        (self.environment)
            .compute(move || Encoder::new(columns, proposal, registry, file_bytes).map(Box::new))
            .await
    }

    /// Takes what an encoder has learned.
    fn collect(&mut self, encoder: &mut Encoder) {
        self.out.proposal = encoder.proposal.take();
        self.out.last_error = encoder.last_error.take().or(self.out.last_error.take());
    }

    /// Ends the encoder's file, and stores it.
    async fn upload(
        &self,
        mut encoder: Box<Encoder>,
        partition: Option<i32>,
    ) -> Result<(Box<Encoder>, Option<DataFile>)> {
        let (encoder, file) = (self.environment)
            .compute(move || encoder.finish_file().map(|it| (encoder, it)))
            .await?;
        let Some(file) = file else {
            return Ok((encoder, None));
        };
        let Assignment {
            round,
            uuid,
            schema_id,
            ..
        } = self.assignment;
        let file = store(
            self.environment,
            (&self.view.name, uuid),
            (*round, &schema_id.to_string()),
            file,
            partition,
        )
        .await;
        self.step();
        let table = self.environment.view(&self.view.name).map(|it| it.table);
        match file {
            // The drop's sweep may have come first.
            Ok(file)
                if table.is_none_or(|it| it.is_dropping || it.since != self.view.table.since) =>
            {
                self.environment
                    .warehouse
                    .delete_file(&file.file_path)
                    .await?;
                Err(Error::failed("the table was dropped or rebuilt"))
            }
            Err(_) if self.environment.has_flaw(Flaw::TableRangeSkipped) => Ok((encoder, None)),
            file => Ok((encoder, Some(file?))),
        }
    }
}

/// Stores a data file for the commit of `round`.
pub(crate) async fn store(
    environment: &Environment,
    (table, uuid): (&str, &str),
    (round, schema): (u64, &str),
    EncodedFile {
        bytes,
        rows,
        statistics,
    }: EncodedFile,
    partition: Option<i32>,
) -> Result<DataFile> {
    let ([directory, _], size) = (
        environment.warehouse.file_directories(table, uuid),
        bytes.len() as u64,
    );
    let path = (environment.warehouse)
        .put_file(
            &directory,
            (round, schema, environment.random()),
            "parquet",
            bytes,
        )
        .await?;
    Ok(DataFile::new(path, partition, rows, size, statistics))
}
