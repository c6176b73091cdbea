//! The arguments and main loop of `ottla dev`.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ottla_command::connect::print_text;
use ottla_command::exit::Exit;
use ottla_command::value;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use super::brokers::{Brokers, Event};
use super::error::{DevError, print_stderr};
use super::http_ports::{self, HttpPorts};
use super::plan::{self, BROKERS_MAX, Plan};

/// How long brokers may take to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Run a local development cluster until Ctrl-C.
///
/// Starts each broker as a separate process, waits until all are ready, prints how to connect, and
/// shows their logs. Broker 1 uses the ports 9092 (Kafka), 9192 (inter-broker) and 9644 (metrics
/// and probes); each further broker uses the next higher ports. Broker 1 also uses 8081 (schema
/// registry) and 8082 (HTTP gateway) if they are free, and the other brokers use any free ports for
/// these. Environment variables such as OTTLA_LOG_LEVEL=warn configure all brokers. Unless
/// OTTLA_STORAGE_URL is set, the subdirectory `storage` of the data directory is the object store.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla dev\n  ottla dev -n 1\n  ottla dev --secure\n  ottla dev -n \
                  5 --data-dir ./cluster\n  OTTLA_BROKER_DURABILITY=page-cache ottla dev --port \
                  19092\n\nYou can kill a broker to test failover: the other brokers keep \
                  running, and the command to restart it is printed.\n\nExit codes: 0 stopped, 1 \
                  the cluster failed to start or all brokers exited, 2 invalid arguments."
)]
pub struct Args {
    /// The number of brokers.
    #[arg(short, long, value_name = "BROKERS", default_value_t = 3, value_parser = value::number(1, BROKERS_MAX))]
    number: u16,
    /// The Kafka port of broker 1. Its inter-broker port is 100 higher, and its metrics port is 552
    /// higher. The ports of its registry and its gateway are 1011 and 1010 lower.
    #[arg(long, value_name = "PORT", default_value_t = 9092, value_parser = value::number(1, u16::MAX))]
    port: u16,
    /// The directory for broker data, with one subdirectory per broker. Defaults to a temporary
    /// directory that is removed on exit.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Secure the cluster with TLS and authentication for clients, certificates between brokers,
    /// and ACLs. Creates a profile for the super user admin.
    #[arg(long)]
    secure: bool,
}

/// Runs `ottla dev`.
#[must_use]
pub fn run(args: &Args) -> Exit {
    // Use a single-threaded runtime: the kernel kills the brokers when the thread that spawned them
    // exits.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let ended = match runtime.map_err(DevError::io("start the runtime")) {
        Ok(runtime) => runtime.block_on(dev(args)),
        Err(error) => Err(error),
    };
    match ended {
        Ok(()) => Exit::Done,
        Err(error) => {
            print_stderr(format_args!("ottla: {error}"));
            error.exit()
        }
    }
}

pub(super) async fn dev(args: &Args) -> Result<(), DevError> {
    let mut stop = Stop::listen().map_err(DevError::io("listen for signals"))?;
    let mut plan = Plan::new(args.number, args.port)?;
    plan.check_ports()?;
    plan.http = HttpPorts::choose(args.port);
    let data = plan::DataRoot::open(args.data_dir.as_deref(), args.number)?;
    plan.configure_security(&data, args.secure)?;
    plan.configure_storage(&data)?;

    let mut brokers = Brokers::start(&plan, data)?;
    let ended = supervise(&plan, &mut brokers, &mut stop).await;
    print_stderr(format_args!("ottla: stopping"));
    stop_brokers(&mut brokers, &mut stop).await;
    ended
}

/// Prints the brokers' logs until a stop signal arrives, a broker fails to start, or all brokers
/// have exited.
async fn supervise(plan: &Plan, brokers: &mut Brokers, stop: &mut Stop) -> Result<(), DevError> {
    let started = Instant::now();
    let mut is_ready = false;
    loop {
        let event = tokio::select! {
            biased;
            () = stop.requested() => return Ok(()),
            event = brokers.event() => event,
        };
        match event {
            Event::Line { broker, line } => print_stderr(format_args!("broker-{broker} | {line}")),
            Event::Ready => {}
            Event::Ended { broker, how, .. } if !is_ready => {
                return Err(DevError::NotReady { broker, how });
            }
            Event::Ended { broker, how, .. } => {
                print_stderr(format_args!("ottla: broker-{broker} exited ({how})"));
                if brokers.running() == 0 {
                    return Err(DevError::NoneLeft);
                }
                let again = plan.command(broker, brokers.data());
                print_stderr(format_args!(
                    "ottla: the other brokers are still running; to restart broker-{broker}, \
                     run:\n  {again}"
                ));
            }
        }
        if !is_ready && brokers.are_ready() {
            is_ready = true;
            // Ignore errors: the cluster is usable even if stdout is closed.
            let _ = print_text(&plan.welcome(
                |broker| brokers.pid(broker),
                &http_ports::urls(brokers.ready_lines()),
                brokers.data(),
                started.elapsed(),
            ));
        }
    }
}

/// Sends SIGTERM to all brokers. Kills any that are still running after the stop timeout, or
/// immediately on a second signal.
async fn stop_brokers(brokers: &mut Brokers, stop: &mut Stop) {
    brokers.terminate();
    let mut late = std::pin::pin!(sleep(STOP_TIMEOUT));
    while brokers.running() > 0 {
        let event = tokio::select! {
            biased;
            () = stop.requested() => return brokers.kill(),
            event = brokers.event() => event,
            () = &mut late => {
                print_stderr(format_args!("ottla: not all brokers stopped within {} s: killing them", STOP_TIMEOUT.as_secs()));
                return brokers.kill();
            }
        };
        match event {
            Event::Line { broker, line } => print_stderr(format_args!("broker-{broker} | {line}")),
            Event::Ended {
                broker,
                how,
                is_clean: false,
            } => {
                print_stderr(format_args!("ottla: broker-{broker} exited ({how})"));
            }
            Event::Ended { .. } | Event::Ready => {}
        }
    }
}

/// The signals that stop the command.
struct Stop {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
}

impl Stop {
    fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    async fn requested(&mut self) {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hang_up.recv() => {}
        }
    }
}
