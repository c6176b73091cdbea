//! `ottla serve`: runs a broker until it receives a stop signal.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use futures::future::OptionFuture;
use ottla_amqp::Amqp;
use ottla_base::clock::SystemClock;
use ottla_base::flaws::Flaws;
use ottla_broker::{Broker, Env, Tuning, watchdog};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::print_text;
use ottla_config::{Config, Flag, MigrationEffect, kafka_hint};
use ottla_console as console;
use ottla_gateway::Gateway;
use ottla_http_server::port::OpenPort;
use ottla_http_server::site::LocalBroker;
use ottla_link::Links;
use ottla_log::disk::mmap::{MmapDisk, MmapOptions};
use ottla_net::TokioNetwork;
use ottla_net::hinted::HintedNetwork;
use ottla_notation::value;
use ottla_server::Loggers;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::{LoadError, environment, load};
use crate::descriptors::DescriptorBudget;
use crate::link_profiles::ProfileDirectory;
use crate::{logging, safe_stop};

/// Run a broker.
#[derive(Debug, clap::Args)]
#[command(after_help = "Without a file: one node on 127.0.0.1:9092, data in \
                        ./ottla-data.\n\nExamples:\n  ottla serve\n  ottla serve --listen \
                        127.0.0.1:0 --data-dir /tmp/ottla\n  ottla serve --config \
                        /etc/ottla/ottla.toml\n  OTTLA_BROKER_DURABILITY=page-cache ottla serve")]
pub struct Args {
    /// The configuration file. config/ottla.toml documents every key.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory (broker.data_dir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The address for Kafka clients (kafka.listen). Port 0 picks a free port.
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// The effects that a migration from a cluster version below 17 may have, which cannot be undone:
    /// compaction, unclean-election, bucket.
    #[arg(long, env = "OTTLA_MIGRATE_ACCEPT", value_name = "EFFECT,...", value_delimiter = ',', value_parser = migration_effect)]
    migrate_accept: Vec<Option<MigrationEffect>>,
    /// Exit when the parent process with this id exits.
    #[arg(long, value_name = "PID", hide = true, value_parser = value::number(1, i32::MAX))]
    end_with: Option<i32>,
}

impl Args {
    /// Loads the configuration: flags override the environment, which overrides the file.
    ///
    /// # Errors
    /// See [`load`].
    pub fn load(&self) -> Result<Config, LoadError> {
        let flags = [
            ("--data-dir", "broker.data_dir", &self.data_dir),
            ("--listen", "kafka.listen", &self.listen),
        ];
        let given = |(name, key, value): (_, _, &Option<String>)| {
            Some(Flag {
                name,
                key,
                value: value.clone()?,
            })
        };
        let flags = flags.into_iter().filter_map(given).collect();
        let mut config = load(self.config.as_deref(), environment(), flags)?;
        config.cluster.migrate_accept = self.migrate_accept.iter().flatten().copied().collect();
        Ok(config)
    }
}

/// An empty text, as from a variable that was blanked, names no effect.
fn migration_effect(text: &str) -> Result<Option<MigrationEffect>, String> {
    let (all, name) = (
        MigrationEffect::ALL,
        ottla_config::lenient::unquoted(text.trim()),
    );
    let found = all.into_iter().find(|it| it.name() == name);
    match found.is_some() || name.is_empty() {
        true => Ok(found),
        false => Err(format!(
            "expected {}",
            all.map(MigrationEffect::name).join(", ")
        )),
    }
}

/// Kills this process when its parent exits for any reason.
fn exit_with_parent(parent: i32) -> std::io::Result<()> {
    ottla_base::platform::exit_with_parent()?;
    // The parent may have exited before the call above.
    match rustix::process::getppid() {
        Some(now) if now.as_raw_nonzero().get() == parent => Ok(()),
        _ => Err(std::io::Error::other(
            "that process is not the parent, or has exited",
        )),
    }
}

/// Runs `ottla serve`.
#[must_use]
pub fn run(args: &Args) -> Exit {
    if let Some(parent) = args.end_with
        && let Err(error) = exit_with_parent(parent)
    {
        notice!("ottla: cannot exit with process {parent}: {error}");
        return Exit::Failed;
    }

    let config = match args.load() {
        Ok(config) => config,
        Err(error) => {
            notice!("{error}");
            return Exit::Usage;
        }
    };

    let loggers = logging::init(&config.log);
    if let Some(hint) = kafka_hint(&environment()) {
        tracing::warn!(hint, "KAFKA_* environment variables are ignored");
    }
    watchdog::exit_on_fatal_panic();

    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name(watchdog::RUNTIME)
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(%error, "could not start the runtime");
            return Exit::Failed;
        }
    };
    let exit = runtime.block_on(serve(config, loggers));
    // Do not wait for remaining blocking work, such as a DNS lookup.
    runtime.shutdown_background();
    exit
}

fn disk_options(config: &Config) -> MmapOptions {
    let (defaults, workers) = (
        MmapOptions::default(),
        Handle::current().metrics().num_workers(),
    );
    MmapOptions {
        flush_threads: match config.broker.sync_threads {
            0 => defaults.flush_threads.max(2 * workers),
            // The WAL's frames and paced work must leave a thread for the journal.
            threads => threads.max(5).into(),
        },
        read_threads: match config.broker.read_threads {
            0 => defaults.read_threads.max(workers),
            threads => threads.into(),
        },
        ..defaults
    }
}

async fn serve(mut config: Config, loggers: Arc<dyn Loggers>) -> Exit {
    let started = Instant::now();
    if ottla_base::platform::is_portable() {
        tracing::info!(
            "using portable fallbacks for Linux's system calls; use Linux in production"
        );
    }
    if let Some(why) = crate::doctor::memory_problem(&config) {
        tracing::warn!(why, "the memory limit is too low");
    }
    let budget = DescriptorBudget {
        limit: raise_descriptor_limit(),
        has_peers: !config.cluster.seeds.is_empty(),
    };
    let amqp_connections = reserve_amqp_connections(&mut config, budget);
    config.limits.connections = fit_connections(
        config.limits.connections,
        budget.connections_max() - amqp_connections,
    );
    let mut options = disk_options(&config);
    options.open_files = budget.cached_files(
        options.open_files,
        config.limits.connections.saturating_add(amqp_connections),
    );
    let store = ottla_bucket_backends::check_outside(&config.storage, &config.broker.data_dir)
        .and_then(|()| ottla_bucket_backends::open(&config.storage));
    let store = match store {
        Ok(store) => store,
        Err(error) => {
            tracing::error!(%error, "could not start the broker");
            return Exit::Failed;
        }
    };
    let disk = match MmapDisk::open(config.broker.data_dir.clone(), options) {
        Ok(disk) => Arc::new(disk),
        Err(error) => {
            tracing::error!(data_dir = %config.broker.data_dir.display(), %error, "could not open the data directory");
            return Exit::Failed;
        }
    };
    let own_address = config.cluster.advertised(config.cluster.listen.port);
    let env = system_env(disk, own_address.to_string());
    // Install the signal handlers before printing the ready line, because its reader may stop the
    // broker immediately.
    let mut signals = match StopSignals::listen() {
        Ok(stop) => stop,
        Err(error) => {
            tracing::error!(%error, "could not listen for signals");
            return Exit::Failed;
        }
    };
    let start = tokio::select! {
        biased;
        _ = signals.next() => {
            tracing::info!("stopped before the broker was ready");
            return Exit::Done;
        }
        start = Broker::start_with_store(config.clone(), env, Tuning::default(), store) => start,
    };
    let broker = match start {
        Ok(broker) => broker,
        Err(error) => {
            tracing::error!(%error, "could not start the broker");
            return Exit::Failed;
        }
    };
    broker.context().loggers.get_or_init(|| loggers);
    if let Err(error) = watchdog::start_watchdog(Handle::current(), Arc::clone(broker.context())) {
        tracing::error!(%error, "could not start the watchdog thread");
        return Exit::Failed;
    }
    if let Err(error) = start_console(&broker, &config) {
        tracing::warn!(%error, "could not start the console");
    }
    let tables = match crate::tables::start(broker.context(), &config).await {
        Ok(tables) => tables,
        Err(error) => {
            tracing::error!(%error, "could not start the broker");
            return stop_broker(broker, Exit::Failed).await;
        }
    };
    let (registry, gateway, amqp) = match open_ports(&broker, &config).await {
        Ok(ports) => ports,
        Err(error) => {
            tracing::error!(%error, "could not start the broker");
            return stop_broker(broker, Exit::Failed).await;
        }
    };
    let profiles = Box::new(ProfileDirectory::from(&config));
    let links = Links::start(broker.context(), Arc::new(TokioNetwork), profiles);
    #[cfg(feature = "jemalloc")]
    let _giving_back = tokio::task::JoinSet::from_iter([crate::allocator::release_idle_memory(
        Arc::clone(&broker.context().metrics),
    )]);
    let ports = [
        ("registry", registry.as_ref().map(|it| it.address)),
        ("gateway", gateway.as_ref().map(Gateway::address)),
        ("amqp", amqp.address()),
    ];
    announce(&broker, ports, started);
    let stop = async {
        let mut was_discoverable = false;
        let look = async {
            was_discoverable = safe_stop::is_discoverable(&config).await;
            std::future::pending().await
        };
        let signal = tokio::select! {
            biased;
            signal = signals.next() => signal,
            never = look => never,
        };
        if signal == SignalKind::terminate() {
            tokio::select! {
                biased;
                _ = signals.interrupt.recv() => {}
                () = safe_stop::wait(&broker, &config, was_discoverable) => {}
            }
        }
    };
    let exit = tokio::select! {
        biased;
        () = Box::pin(stop) => {
            tracing::info!("stopping");
            Exit::Done
        }
        why = broker.expelled() => {
            tracing::error!(why, "the broker is shutting down");
            Exit::Failed
        }
    };
    drop((links, tables));
    tokio::join!(
        OptionFuture::from(registry.map(OpenPort::close)),
        OptionFuture::from(gateway.map(Gateway::close)),
        amqp.close()
    );
    stop_broker(broker, exit).await
}

fn local_broker(broker: &Broker) -> LocalBroker<'_> {
    LocalBroker {
        context: broker.context(),
        kafka_addresses: broker.kafka_addresses(),
    }
}

/// Starts the console if it is enabled and the broker has an admin port.
fn start_console(broker: &Broker, config: &Config) -> std::io::Result<()> {
    let Some(address) = broker.admin_address().filter(|_| config.admin.console) else {
        return Ok(());
    };
    let is_local = broker.is_admin_local();
    console::start(local_broker(broker), config, address, is_local, |console| {
        broker.mount(console);
    })
}

async fn open_ports(
    broker: &Broker,
    config: &Config,
) -> std::io::Result<(Option<OpenPort>, Option<Gateway>, Amqp)> {
    let broker = local_broker(broker);
    let registry = ottla_registry::start(broker, config).await?;
    let gateway = Gateway::start(broker, config).await?;
    Ok((registry, gateway, Amqp::start(broker, config).await?))
}

async fn stop_broker(broker: Broker, exit: Exit) -> Exit {
    match broker.stop().await {
        Ok(()) => exit,
        Err(error) => {
            tracing::error!(%error, "the shutdown was not clean; the next start will run log recovery");
            Exit::Failed
        }
    }
}

/// Returns an environment with the real disk, network and clock.
fn system_env(disk: Arc<MmapDisk>, own_address: String) -> Env {
    Env {
        disk,
        network: Arc::new(HintedNetwork::new(Arc::new(TokioNetwork), own_address)),
        clock: Arc::new(SystemClock),
        seed: rand::random(),
        boot_id: boot_id(),
        fatal: Arc::new(|fatal| {
            watchdog::exit_after_grace_period(Exit::DeviceFailed as i32);
            tracing::error!(
                reason = fatal.reason,
                "the disk has failed or is gone: the broker exits without acknowledging any more \
                 writes"
            );
            std::process::exit(Exit::DeviceFailed as i32);
        }),
        tamper: None,
        flaws: Flaws::NONE,
    }
}

/// Prints the ready line, which signals that clients can connect. It is the broker's only output on
/// stdout.
fn announce(broker: &Broker, ports: [(&str, Option<SocketAddr>); 3], started: Instant) {
    let admin = broker
        .admin_address()
        .map(|address| format!(" admin={address}"))
        .unwrap_or_default();
    let kafka = broker.kafka_address();
    let cluster = broker
        .cluster_address()
        .map(|address| format!(" cluster={address}"))
        .unwrap_or_default();
    let others = broker.kafka_addresses().iter().skip(1);
    let others: String = others
        .map(|(name, address)| format!(" kafka.{name}={address}"))
        .collect();
    let ports: String = ports
        .iter()
        .filter_map(|(name, address)| Some(format!(" {name}={}", (*address)?)))
        .collect();
    // The broker serves its clients even if this line cannot be written.
    let _ = print_text(&format!(
        "ottla {} ready kafka={kafka}{others}{cluster}{admin}{ports} in_ms={}\n",
        env!("CARGO_PKG_VERSION"),
        started.elapsed().as_millis()
    ));
}

struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    /// systemd treats death by SIGHUP as a clean exit, and does not restart the service.
    hangup: Signal,
}

impl StopSignals {
    fn listen() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) -> SignalKind {
        loop {
            tokio::select! {
                biased;
                _ = self.terminate.recv() => return SignalKind::terminate(),
                _ = self.interrupt.recv() => return SignalKind::interrupt(),
                Some(()) = self.hangup.recv() => tracing::info!(
                    "SIGHUP is ignored: certificates and secrets are reloaded when their files change, and other settings need a restart"
                ),
            }
        }
    }
}

/// Raises the soft open-file limit to the hard limit, and returns the resulting limit.
fn raise_descriptor_limit() -> u64 {
    use rustix::process::{Resource, getrlimit};
    if let Err(error) = ottla_base::platform::raise_descriptor_limit() {
        tracing::warn!(%error, "could not raise the limit of open files");
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns the descriptors of the AMQP port. It takes more than half only if Kafka clients leave them.
fn reserve_amqp_connections(config: &mut Config, budget: DescriptorBudget) -> u32 {
    if config.amqp.listen.is_none() {
        return 0;
    }
    let all = budget.connections_max();
    let most = (all / 2).max(all.saturating_sub(config.limits.connections));
    config.amqp.connections = config.amqp.connections.min(most);
    config.amqp.connections
}

/// Returns the configured connection limit, reduced if there are too few file descriptors. The
/// broker rejects connections beyond this limit.
fn fit_connections(configured: u32, descriptors: u32) -> u32 {
    let fitting = descriptors.min(configured);
    if fitting < configured {
        tracing::warn!(
            configured,
            fitting,
            "limits.connections is more than the limit of open files allows"
        );
    }
    fitting
}

/// Returns the kernel's boot id. If it cannot be read, returns a random id, so that every start is
/// treated as following a reboot, which is the safe assumption.
fn boot_id() -> String {
    match ottla_base::platform::boot_id() {
        Ok(id) => id,
        Err(error) => {
            tracing::warn!(%error, "could not read the kernel's boot id");
            format!("unknown-{:016x}", rand::random::<u64>())
        }
    }
}
