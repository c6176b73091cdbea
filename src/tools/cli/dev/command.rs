//! The arguments and main loop of `ottla dev`.

use std::future::pending;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::print_text;
use ottla_notation::value;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use super::brokers::{Brokers, Event};
use super::control::ControlListener;
use super::demo::{self, DemoTarget};
use super::error::DevError;
use super::http_ports::{self, HttpPorts};
use super::logs::LogFile;
use super::plan::{self, BROKERS_MAX, Plan};
use super::remote;
use super::supervisor::Supervisor;

/// How long brokers may take to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long brokers may take to start before a log file is pointed out.
const SLOW_START: Duration = Duration::from_secs(15);

/// Run a local development cluster until Ctrl-C.
///
/// Starts each broker as a separate process, waits until all are ready, and prints how to connect
/// and where the logs are. Broker 1 uses the ports 9092 (Kafka), 9192 (inter-broker) and 9644
/// (console and metrics); each further broker uses the next higher ports. Broker 1 also uses 8081
/// (schema registry), 8082 (HTTP gateway) and 5672 (AMQP) if they are free, and the other brokers use
/// any free ports for these. Environment variables such as OTTLA_LOG_LEVEL=warn configure all
/// brokers. Unless OTTLA_STORAGE_URL is set, the subdirectory `storage` of the data directory is the
/// object store.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  ottla dev\n  ottla dev --demo\n  ottla dev -n 1 --logs\n  ottla dev \
                  --secure\n  ottla dev -n 5 --data-dir ./cluster\n  \
                  OTTLA_BROKER_DURABILITY=page-cache ottla dev --port 19092\n\nTo test failover, \
                  run `ottla dev kill 2` and then `ottla dev restart 2` in another \
                  terminal.\n\nExit codes: 0 stopped, 1 the cluster failed to start or all brokers \
                  exited, 2 invalid arguments."
)]
pub struct Args {
    #[command(subcommand)]
    command: Option<remote::Command>,
    /// The number of brokers.
    #[arg(short, long, value_name = "BROKERS", default_value_t = 3, value_parser = value::number(1, BROKERS_MAX))]
    number: u16,
    /// The Kafka port of broker 1. Its inter-broker port is 100 higher, and its metrics port is 552
    /// higher. The ports of its registry, its gateway and AMQP are 1011, 1010 and 3420 lower.
    #[arg(long, value_name = "PORT", default_value_t = 9092, value_parser = value::number(1, u16::MAX))]
    port: u16,
    /// The directory for broker data, with one subdirectory per broker. Defaults to a temporary
    /// directory that is removed on exit.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Secure the cluster with TLS and authentication for clients, certificates between brokers,
    /// and ACLs. To connect as the super user admin, run the `export` line that is printed at
    /// startup.
    #[arg(long)]
    secure: bool,
    /// Fill the cluster with the live traffic of a small shop: topics named shop.*, consumer groups,
    /// a schema, and a queue with dead letters.
    #[arg(long)]
    demo: bool,
    /// Print the brokers' logs, in addition to writing them to the subdirectory `logs` of the data
    /// directory.
    #[arg(long, short_alias = 'v', alias = "verbose")]
    logs: bool,
}

/// Runs `ottla dev`.
#[must_use]
pub fn run(args: &Args) -> Exit {
    if let Some(command) = &args.command {
        return remote::run(command);
    }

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
            notice!("ottla: {error}");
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

    // The cluster is useful even without a writable temporary directory.
    let control = ControlListener::bind(args.port).inspect_err(|error| {
        notice!(
            "ottla: `ottla dev restart` cannot reach this cluster: creating a socket in {}: {error}",
            std::env::temp_dir().display()
        );
    });

    let mut brokers = Brokers::start(&plan, data, args.logs)?;
    let ended = tokio::select! {
        biased;
        () = stop.requested() => Ok(()),
        failed = Box::pin(run_cluster(args, &plan, &mut brokers, control.ok())) => failed,
    };
    notice!("ottla: stopping");
    stop_brokers(&mut brokers, &mut stop).await;
    ended
}

/// Prints the banner when the cluster is ready, and then supervises it. Returns only if the cluster
/// fails to start or all brokers have exited.
async fn run_cluster(
    args: &Args,
    plan: &Plan,
    brokers: &mut Brokers,
    mut control: Option<ControlListener>,
) -> Result<(), DevError> {
    let started = Instant::now();
    wait_until_ready(brokers).await?;

    let mut demo = None;
    if args.demo {
        let target = DemoTarget::new(&plan.bootstrap(), plan.profile()).map_err(DevError::Demo)?;
        let log = LogFile::open(&brokers.data().logs(), "demo", args.logs)?;
        let encoder = tokio::select! {
            biased;
            error = first_exit(brokers) => return Err(error),
            done = demo::set_up(&target) => done.map_err(|it| DevError::Demo(it.to_string()))?,
        };
        demo = Some((target, encoder, log));
    }
    // Ignore errors: the cluster is usable even if stdout is closed.
    let _ = print_text(&plan.welcome(
        |broker| brokers.pid(broker),
        &http_ports::urls(brokers.ready_lines()),
        brokers.data(),
        started.elapsed(),
        args.demo,
    ));

    let mut traffic = std::pin::pin!(async {
        match demo {
            Some((target, encoder, log)) => demo::run(&target, &encoder, log).await,
            None => pending().await,
        }
    });
    let mut supervisor = Supervisor::new(plan);
    loop {
        let request = async {
            match &mut control {
                Some(control) => control.request().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            request = request => supervisor.handle_request(brokers, request),
            event = brokers.event() => supervisor.handle_event(brokers, event)?,
            never = &mut traffic => match never {},
        }
    }
}

async fn wait_until_ready(brokers: &mut Brokers) -> Result<(), DevError> {
    let mut slow = std::pin::pin!(sleep(SLOW_START));
    let mut is_reported = false;
    while let Some(log) = brokers.unready_log() {
        let path = log.path().to_owned();
        tokio::select! {
            biased;
            event = brokers.event() => if let Event::Ended { broker, how, .. } = event {
                return Err(DevError::NotReady { broker, how });
            },
            () = &mut slow, if !is_reported => {
                is_reported = true;
                notice!("ottla: the cluster is still starting; see {}", path.display());
                if let Some(warning) = brokers.unready_log().and_then(|log| log.last_warning()) {
                    notice!("{warning}");
                }
            }
        }
    }
    Ok(())
}

/// Waits until a broker exits while the cluster is starting.
async fn first_exit(brokers: &mut Brokers) -> DevError {
    loop {
        if let Event::Ended { broker, how, .. } = brokers.event().await {
            return DevError::NotReady { broker, how };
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
                notice!("ottla: not all brokers stopped within {} s: killing them", STOP_TIMEOUT.as_secs());
                return brokers.kill();
            }
        };
        match event {
            Event::Ended {
                broker,
                how,
                is_clean: false,
                ..
            } => {
                notice!("ottla: broker-{broker} exited ({how})");
            }
            Event::Ended { .. } | Event::Ready { .. } => {}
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
