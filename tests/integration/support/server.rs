//! A broker in this process.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use ottla_base::clock::{Clock, SystemClock};
use ottla_base::flaws::Flaws;
use ottla_broker::{Broker, BrokerError, Env};
use ottla_config::{Config, HostPort, HttpListen};
use ottla_coordinator::CoordinatorFaultHook;
use ottla_flush::FatalHook;
use ottla_flush::flusher::Fatal;
use ottla_http_server::site::LocalBroker;
use ottla_log::disk::Disk;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::disk::mmap::{MmapDisk, MmapOptions};
use ottla_net::TokioNetwork;
use ottla_server::Context;
use ottla_state::groups::shard::GroupShard;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::Notify;

use super::client::Client;

/// A broker that runs until it is dropped, which asserts that it stops cleanly.
pub struct Server {
    running: Option<(Runtime, Broker)>,
    _data: TempDir,
}

impl Server {
    /// Starts a broker that keeps records for ever: those of the tests are from 1970.
    pub fn start() -> Self {
        Self::start_with(|config| config.topics.retention_ms = None)
    }

    /// Starts a broker with the default configuration as modified by `adjust`.
    pub fn start_with(adjust: impl FnOnce(&mut Config)) -> Self {
        Self::builder().config(adjust).start()
    }

    pub fn builder() -> Builder {
        let data = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.broker.data_dir = data.path().join("data");
        config.kafka.listen = HostPort::new("127.0.0.1", 0);
        config.admin.listen = None;
        // Many tests end while a worker still holds records.
        config.queues.drain_timeout_ms = 100;
        let fatal = Arc::new(|fatal: Fatal| panic!("{}", fatal.reason));
        Builder {
            config,
            data,
            disk: None,
            clock: Arc::new(SystemClock),
            boot_id: "boot".to_owned(),
            fatal,
            tamper: None,
            flaws: Flaws::NONE,
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.broker().kafka_address()
    }

    /// The admin port's address. The test must have configured one.
    pub fn admin_address(&self) -> SocketAddr {
        self.broker()
            .admin_address()
            .expect("the test has configured an admin port")
    }

    pub fn connect(&self) -> Client {
        Client::connect(self.address())
    }

    /// Returns the broker's internals: metrics, controller and replicas.
    pub fn context(&self) -> &Arc<Context> {
        self.broker().context()
    }

    /// What `/metrics` shows.
    pub fn metrics(&self) -> String {
        self.context().metrics.encode()
    }

    /// Runs a future on the broker's runtime.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.running().0.block_on(future)
    }

    /// Ends the broker without a clean stop.
    pub fn kill(mut self) {
        let (runtime, broker) = self.running.take().expect("it runs");
        drop(broker);
        runtime.shutdown_background();
    }

    fn running(&self) -> &(Runtime, Broker) {
        self.running
            .as_ref()
            .expect("it runs until it is killed or dropped")
    }

    pub fn broker(&self) -> &Broker {
        &self.running().1
    }

    /// Stops the broker and returns the result of the shutdown.
    pub fn try_stop(mut self) -> Result<(), BrokerError> {
        let (runtime, broker) = self.running.take().expect("the broker is running");
        runtime.block_on(broker.stop())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let Some((runtime, broker)) = self.running.take() else {
            return;
        };
        let stopped = runtime.block_on(broker.stop());
        if !std::thread::panicking() {
            stopped.unwrap();
        }
    }
}

/// Configures a test broker. By default it uses a temporary directory, a free port, no admin port
/// and the default configuration.
pub struct Builder {
    config: Config,
    data: TempDir,
    disk: Option<MemDisk>,
    clock: Arc<dyn Clock>,
    boot_id: String,
    fatal: FatalHook,
    tamper: Option<Arc<dyn CoordinatorFaultHook<GroupShard>>>,
    flaws: Flaws,
}

impl Builder {
    pub fn config(mut self, adjust: impl FnOnce(&mut Config)) -> Self {
        adjust(&mut self.config);
        self
    }

    /// Starts on a disk in memory, which the test may fill or fail.
    pub fn disk(mut self, disk: &MemDisk) -> Self {
        self.disk = Some(disk.clone());
        self
    }

    /// Starts on a copy of a data directory.
    pub fn copy_of(self, data: &Path) -> Self {
        copy(data, &self.config.broker.data_dir);
        self
    }

    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.clock = Arc::new(clock);
        self
    }

    pub fn boot_id(mut self, id: &str) -> Self {
        id.clone_into(&mut self.boot_id);
        self
    }

    /// Sets the handler for fatal errors. By default, a fatal error panics.
    pub fn fatal(mut self, hook: impl Fn(Fatal) + Send + Sync + 'static) -> Self {
        self.fatal = Arc::new(hook);
        self
    }

    /// Installs the fault hook `tamper` on the coordinators' commits.
    pub fn tamper(mut self, tamper: Arc<dyn CoordinatorFaultHook<GroupShard>>) -> Self {
        self.tamper = Some(tamper);
        self
    }

    pub const fn flaws(mut self, flaws: Flaws) -> Self {
        self.flaws = flaws;
        self
    }

    pub fn start(self) -> Server {
        self.try_start().unwrap()
    }

    pub fn try_start(self) -> Result<Server, BrokerError> {
        let disk: Arc<dyn Disk> = match self.disk {
            Some(disk) => Arc::new(disk),
            None => Arc::new(
                MmapDisk::open(self.config.broker.data_dir.clone(), MmapOptions::default())
                    .unwrap(),
            ),
        };
        let (ended, fatal) = (Arc::new(Notify::new()), self.fatal);
        let end = Arc::clone(&ended);
        let env = Env {
            disk,
            network: Arc::new(TokioNetwork),
            clock: self.clock,
            seed: 7,
            boot_id: self.boot_id,
            fatal: Arc::new(move |reason| {
                fatal(reason);
                end.notify_one();
            }),
            tamper: self.tamper,
            flaws: self.flaws,
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        // The registry is served only on the Kafka listeners.
        let mut without_port = self.config.clone();
        without_port.registry.listen = HttpListen::Off;
        let broker = runtime.block_on(async {
            tokio::select! {
                biased;
                started = Broker::start(self.config, env) => started,
                // A real process would have exited. In-process, startup could hang forever.
                () = ended.notified() => Err(BrokerError::Cluster("the broker has ended itself".to_owned())),
            }
        })?;
        runtime
            .block_on(ottla_registry::start(local_broker(&broker), &without_port))
            .unwrap();
        Ok(Server {
            running: Some((runtime, broker)),
            _data: self.data,
        })
    }
}

/// Copies a directory with all that is in it.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

pub fn local_broker(broker: &Broker) -> LocalBroker<'_> {
    LocalBroker {
        context: broker.context(),
        kafka_addresses: broker.kafka_addresses(),
    }
}
