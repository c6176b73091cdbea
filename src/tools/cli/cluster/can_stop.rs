//! `ottla cluster can-stop`: approves one broker at a time to stop, and only if no partition would
//! lose its majority or fall below `min.insync.replicas`.

use std::time::Duration;

use ottla_admin_client::stop_check::{Verdict, check_stop};
use ottla_cli_common::connect::{Connect, Failure, seconds};
use ottla_cli_common::notice;
use ottla_cli_common::output::print_text;
use ottla_client::Client;
use ottla_notation::value;
use tokio::time::{Instant, sleep, sleep_until};

use super::stop_lock::{self, LockHolder};

const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How long leaders may take to notice that the previous broker has missed records during a quick
/// restart.
const ISR_SETTLE_DELAY: Duration = Duration::from_secs(2);

/// Check that a broker can be stopped without taking a partition offline.
///
/// On success the broker holds a cluster-wide lock, so no other broker is approved to stop at the
/// same time.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster can-stop 2 --wait && systemctl restart ottla\n\nOne \
                  broker is admitted at a time. The admission ends when that broker has \
                  restarted, or after two minutes.\n\nExit codes: 0 the broker may stop (or is \
                  down already), 1 not safe to stop now, 3 no broker responded, 4 no such broker."
)]
pub struct Args {
    /// The broker id.
    #[arg(value_name = "BROKER", env = "OTTLA_BROKER_ID", value_parser = value::number(0, i32::MAX))]
    broker: i32,
    /// Retry until the broker is admitted.
    #[arg(short, long)]
    wait: bool,
    /// Retry for at most this many seconds. Implies --wait.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    wait_timeout: Option<Duration>,
    /// Allow partitions with one or two replicas to go offline, and those that need every replica
    /// for min.insync.replicas to reject acks=all writes.
    #[arg(long)]
    allow_offline: bool,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut reason = String::from("no broker has responded");
    let waiting = retry(args, &mut reason);
    match args.wait_timeout {
        None => waiting.await,
        Some(limit) => match tokio::time::timeout_at(Instant::now() + limit, waiting).await {
            Ok(outcome) => outcome,
            Err(_) => Err(cannot_stop_error(
                args,
                format!("{reason} (waited {} s)", limit.as_secs_f64()),
            )),
        },
    }
}

fn cannot_stop_error(args: &Args, problem: String) -> Failure {
    Failure::Data {
        what: format!("broker {} cannot stop", args.broker),
        problem,
    }
}

/// Checks whether the broker can stop, retrying if `--wait` is set. Stores the latest reason for
/// waiting in `reason`.
async fn retry(args: &Args, reason: &mut String) -> Result<(), Failure> {
    let (mut client, waits) = (None, args.wait || args.wait_timeout.is_some());
    loop {
        let why = match Box::pin(connect_and_attempt(&mut client, args)).await {
            Ok(Verdict::Admitted) => {
                return print_text(&format!("broker {} can stop\n", args.broker));
            }
            Ok(Verdict::IsDown) => {
                return print_text(&format!("broker {} is down already\n", args.broker));
            }
            Ok(Verdict::NotNow(why)) if waits => why,
            Ok(Verdict::NotNow(why) | Verdict::Never(why)) => {
                return Err(cannot_stop_error(args, why));
            }
            Err(Failure::Client(error)) if waits && error.is_retriable() => error.to_string(),
            Err(failure) => return Err(failure),
        };
        if why != *reason {
            notice!("ottla: waiting: {why}");
            *reason = why;
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Runs one attempt, connecting first if necessary. The client is kept for the next attempt unless
/// this attempt fails.
async fn connect_and_attempt(kept: &mut Option<Client>, args: &Args) -> Result<Verdict, Failure> {
    let mut client = match kept.take() {
        Some(client) => client,
        None => args.connect.client().await?,
    };
    let verdict = match attempt(&mut client, args.broker, args.allow_offline).await {
        Err(Failure::Client(error)) if error.is_retriable() => {
            return Ok(Verdict::NotNow(error.to_string()));
        }
        outcome => outcome?,
    };
    *kept = Some(client);
    Ok(verdict)
}

/// Checks once whether the broker can stop, and admits it if so.
pub(crate) async fn attempt(
    client: &mut Client,
    broker: i32,
    allow_offline: bool,
) -> Result<Verdict, Failure> {
    // Check without the lock first, so that a broker that has to wait does not block one that could
    // stop.
    if let verdict @ (Verdict::IsDown | Verdict::NotNow(_) | Verdict::Never(_)) =
        check_stop(client, broker, allow_offline).await?
    {
        return Ok(verdict);
    }

    let settled = Instant::now() + ISR_SETTLE_DELAY;
    let lock = match stop_lock::acquire(client, broker).await? {
        Ok(lock) => lock,
        Err(LockHolder(Some(broker))) => {
            return Ok(Verdict::NotNow(format!(
                "broker {broker} was admitted and has not restarted yet"
            )));
        }
        Err(LockHolder(None)) => {
            return Ok(Verdict::NotNow(
                "another broker is being admitted".to_owned(),
            ));
        }
    };

    sleep_until(settled).await;
    let verdict = check_stop(client, broker, allow_offline).await;
    if !matches!(verdict, Ok(Verdict::Admitted)) {
        lock.release(client).await?;
    }
    Ok(verdict?)
}
