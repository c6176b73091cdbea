//! `ottla queue work`: runs a command for each record of a queue.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::pin::pin;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::slice;
use std::time::Duration;

use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::notice;
use ottla_client::{Acknowledge, AcquiredRecord, ShareConsumer};
use ottla_notation::value;
use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::time::sleep;

use super::start::{OFFSET_RESET, reset_command, skips_by_default};
use crate::stop::StopSignals;

/// The exit code that rejects a record: `EX_DATAERR` of sysexits.h.
const REJECT_EXIT_CODE: i32 = 65;
/// How often the worker checks whether a heartbeat or a renewal is due.
const TICK: Duration = Duration::from_millis(100);
/// The longest key that is passed in the environment.
const KEY_BYTES_MAX: usize = 32 << 10;

/// Run a command for each record of a queue.
///
/// The record's value is the command's standard input. Exit code 0 accepts the record, 65 rejects
/// it, and any other outcome releases it for a retry. The lock is renewed while the command runs.
/// Ctrl-C or SIGTERM stops the worker once the command has ended, and a second one kills the
/// command.
///
/// By default, a new group skips the records that are already in the topic, as in Kafka. To deliver
/// them, run `ottla queue create` before the first worker.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Environment of the command: OTTLA_TOPIC, OTTLA_PARTITION, OTTLA_OFFSET, OTTLA_DELIVERY_COUNT, and \
                  OTTLA_KEY unless the key is null, contains a zero byte or exceeds 32 KiB.\n\n\
                  Examples:\n  ottla queue work shipping --topic orders -- ./ship-order"
)]
pub struct Args {
    /// The share group.
    #[arg(value_parser = value::group)]
    group: String,
    /// The topic to read.
    #[arg(short, long, value_parser = value::topic)]
    topic: String,
    /// Stop after this many deliveries.
    #[arg(short, long, value_name = "COUNT", value_parser = value::number(0, u64::MAX))]
    num: Option<u64>,
    #[command(flatten)]
    connect: Connect,
    /// The command and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    // On Kafka, each failed start would use up one of a record's deliveries.
    if !is_executable(&args.command[0]) {
        let name = &args.command[0];
        return Err(Failure::Usage(format!(
            "cannot run {name:?}: no such executable file"
        )));
    }
    let (mut client, member) = (
        args.connect.client().await?,
        uuid::Uuid::new_v4().to_string(),
    );
    // A worker needs no permission to describe configs, so a failed check is not an error.
    let skips = skips_by_default(&mut client, &args.group, &args.topic).await;
    let mut stop = StopSignals::new()?;
    let mut consumer = ShareConsumer::join(client, &args.group, &args.topic, member).await?;
    if matches!(skips, Ok(true)) {
        notice!(
            "ottla: group {} skips the records that are already in topic {}, because \
             {OFFSET_RESET} defaults to latest. To deliver all records, stop its workers and run \
             `{}`",
            value::shown(&args.group),
            args.topic,
            reset_command(&args.group, &args.topic)
        );
    }
    let outcome = work(args, &mut consumer, &mut stop).await;
    let left = consumer.leave().await;
    outcome.and(left.map_err(Failure::from))
}

/// Returns whether a command names an executable file, directly or in `PATH`.
fn is_executable(name: &OsStr) -> bool {
    let can_run = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    if name.as_bytes().contains(&b'/') {
        return can_run(Path::new(name));
    }
    // Without `PATH`, the system searches a default list.
    std::env::var_os("PATH")
        .is_none_or(|paths| std::env::split_paths(&paths).any(|it| can_run(&it.join(name))))
}

async fn work(
    args: &Args,
    consumer: &mut ShareConsumer,
    stop: &mut StopSignals,
) -> Result<(), Failure> {
    let (mut left, mut is_stopping) = (args.num.unwrap_or(u64::MAX), false);
    let mut was_skipping = false;
    // A fetch is not canceled, because the record that it acquires would count as delivered.
    while left > 0 && !is_stopping && !stop.is_requested() {
        let records = match consumer.poll(1).await {
            Err(error) if error.is_transient() => {
                notice!("ottla: {error}; retrying");
                continue;
            }
            polled => polled?,
        };
        if records.is_empty() {
            let skipped = consumer.take_skipped();
            if let Some(error) = skipped.as_ref().filter(|_| !was_skipping) {
                notice!("ottla: {error}; continuing with the other partitions");
            }
            was_skipping = skipped.is_some();
        }
        for (index, record) in records.iter().enumerate() {
            let child = match start(args, record) {
                Ok(child) => child,
                Err(error) => {
                    // If this fails, leaving the group releases the records.
                    drop(consumer.undo(&records[index..]).await);
                    let name = &args.command[0];
                    return Err(Failure::Usage(format!("cannot run {name:?}: {error}")));
                }
            };
            let status = supervise(child, record, consumer, stop, &mut is_stopping).await?;
            let how = match status.code() {
                Some(0) => Acknowledge::Accept,
                Some(REJECT_EXIT_CODE) => Acknowledge::Reject,
                _ => Acknowledge::Release,
            };
            let (partition, offset) = (record.partition, record.record.offset);
            if !status.success() {
                notice!(
                    "ottla: partition {partition} offset {offset}, delivery {}: {status}",
                    record.deliveries
                );
            }
            let acknowledged = tokio::select! {
                biased;
                outcome = consumer.acknowledge(slice::from_ref(record), how) => outcome,
                () = second_signal(stop, &mut is_stopping) => return Err(Failure::Interrupted),
            };
            if let Err(error) = acknowledged {
                notice!(
                    "ottla: partition {partition} offset {offset} may be delivered again: {error}"
                );
            }
            left = left.saturating_sub(1);
        }
    }
    Ok(())
}

/// Waits for a signal that arrives while the worker is already stopping.
async fn second_signal(stop: &mut StopSignals, is_stopping: &mut bool) {
    loop {
        stop.requested().await;
        if std::mem::replace(is_stopping, true) {
            return;
        }
    }
}

fn start(args: &Args, acquired: &AcquiredRecord) -> io::Result<Child> {
    let mut command = Command::new(&args.command[0]);
    command
        .args(&args.command[1..])
        .stdin(Stdio::piped())
        // Otherwise Ctrl-C would interrupt the command too.
        .process_group(0)
        .env("OTTLA_TOPIC", &args.topic)
        .env("OTTLA_PARTITION", acquired.partition.to_string())
        .env("OTTLA_OFFSET", acquired.record.offset.to_string())
        .env("OTTLA_DELIVERY_COUNT", acquired.deliveries.to_string());
    match acquired
        .record
        .key
        .as_ref()
        .filter(|key| key.len() <= KEY_BYTES_MAX && !key.contains(&0))
    {
        Some(key) => command.env("OTTLA_KEY", OsStr::from_bytes(key)),
        None => command.env_remove("OTTLA_KEY"),
    };
    command.spawn()
}

/// Feeds the command its input and waits for it, keeping the membership and the lock alive.
async fn supervise(
    mut child: Child,
    record: &AcquiredRecord,
    consumer: &mut ShareConsumer,
    stop: &mut StopSignals,
    is_stopping: &mut bool,
) -> Result<ExitStatus, Failure> {
    let (pid, value) = (
        Pid::from_child(&child),
        record.record.value.clone().unwrap_or_default(),
    );
    let mut ended = pin!(tokio::task::spawn_blocking(move || {
        // The command may exit without reading its input.
        drop(child.stdin.take().map(|mut stdin| stdin.write_all(&value)));
        child.wait()
    }));

    loop {
        tokio::select! {
            biased;
            status = &mut ended => {
                let status = status.map_err(io::Error::other).and_then(|status| status);
                return status.map_err(|source| Failure::Io { what: "waiting for the command", source });
            }
            () = second_signal(stop, is_stopping) => {
                // The command may have just ended.
                let _ = kill_process_group(pid, Signal::KILL);
            }
            () = sleep(TICK) => {}
        }

        if let Err(error) = consumer.keep_alive().await {
            notice!("ottla: {error}");
            *is_stopping = true;
        }
        if let Err(error) = consumer.renew_if_due(slice::from_ref(record)).await {
            notice!("ottla: cannot renew the lock: {error}");
        }
    }
}
