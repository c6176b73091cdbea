//! Starts a broker or a cluster inside a Rust test.
//!
//! ```
//! use ottla::testing::TestCluster;
//!
//! let cluster = TestCluster::start(3)?; // or 1 for a single broker
//! // Pass this to any Kafka client as `bootstrap.servers`.
//! let bootstrap_servers = cluster.bootstrap_servers();
//!
//! assert_eq!(bootstrap_servers.split(',').count(), 3);
//! for address in cluster.addresses() {
//!     std::net::TcpStream::connect(address)?;
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ottla_base::clock::SystemClock;
use ottla_base::flaws::Flaws;
use ottla_base::platform;
use ottla_broker::{Broker, Env, Tuning};
use ottla_config::{Config, Sources};
use ottla_log::disk::mmap::{MmapDisk, MmapOptions};
use ottla_net::TokioNetwork;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

/// How long the brokers may take to start. Without a limit, a cluster that cannot form would hang
/// the test.
const START_TIMEOUT: Duration = Duration::from_secs(120);

type Cause = Box<dyn Error + Send + Sync>;

/// An error in starting a [`TestCluster`].
#[derive(Debug, thiserror::Error)]
#[error("failed to start the test cluster: {0}")]
pub struct StartError(Cause);

/// Brokers in this process, on free loopback ports, with their data in a temporary directory.
///
/// The brokers have their own threads, so the cluster works in synchronous and asynchronous tests.
/// Dropping it stops the brokers and deletes their data.
#[derive(Debug)]
pub struct TestCluster {
    addresses: Vec<SocketAddr>,
    /// The thread stops the brokers when the sender is dropped.
    running: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl TestCluster {
    /// Starts this many brokers with the default configuration, and waits until all accept clients.
    ///
    /// # Errors
    /// Fails if `brokers` is 0 or a broker cannot start.
    pub fn start(brokers: u8) -> Result<Self, StartError> {
        Self::start_with(brokers, "")
    }

    /// Like [`TestCluster::start`], with the text of a configuration file for all brokers, such as
    /// `"topics.partitions = 4"`. Ids, directories, addresses and seeds are overridden.
    ///
    /// # Errors
    /// Also fails if the configuration is invalid.
    pub fn start_with(brokers: u8, config: &str) -> Result<Self, StartError> {
        if brokers == 0 {
            return Err(StartError("a cluster needs at least one broker".into()));
        }
        let config = config.to_owned();
        let (report, started) = mpsc::channel();
        let (stop, stopped) = mpsc::channel();
        let run = move || {
            if let Err(cause) = run(brokers, &config, &report, &stopped) {
                drop(report.send(Err(cause)));
            }
        };
        let thread = thread::Builder::new()
            .name("ottla-test-cluster".to_owned())
            .spawn(run);
        let thread = thread.map_err(|error| StartError(error.into()))?;
        let addresses = started
            .recv()
            .unwrap_or_else(|_| Err("a broker panicked".into()))
            .map_err(StartError)?;
        Ok(Self {
            addresses,
            running: Some((stop, thread)),
        })
    }

    /// Returns the value for a Kafka client's `bootstrap.servers`.
    #[must_use]
    pub fn bootstrap_servers(&self) -> String {
        self.addresses
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Returns the Kafka address of each broker, in the order of the broker ids, which start at 1.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

fn run(
    count: u8,
    config: &str,
    report: &mpsc::Sender<Result<Vec<SocketAddr>, Cause>>,
    stopped: &mpsc::Receiver<()>,
) -> Result<(), Cause> {
    let data = tempfile::Builder::new().prefix("ottla-test-").tempdir()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let starting = async {
        tokio::time::timeout(START_TIMEOUT, start_brokers(count, config, data.path())).await
    };
    let brokers = runtime
        .block_on(starting)
        .map_err(|_| "the brokers did not form a cluster in time")??;
    drop(report.send(Ok(brokers.iter().map(Broker::kafka_address).collect())));

    let _ = stopped.recv();
    // The data is deleted next, so an unclean shutdown does not matter.
    runtime.block_on(async {
        brokers
            .into_iter()
            .map(Broker::stop)
            .collect::<JoinSet<_>>()
            .join_all()
            .await
    });
    Ok(())
}

async fn start_brokers(count: u8, config: &str, data: &Path) -> Result<Vec<Broker>, Cause> {
    let mut reserved = (0..count)
        .map(|_| reserve_port())
        .collect::<Result<Vec<_>, _>>()?;
    let seeds = reserved
        .iter()
        .map(|socket| Ok(socket.local_addr()?.to_string()))
        .collect::<Result<Vec<_>, Cause>>()?;
    if platform::is_portable() {
        // Only Linux lets a broker bind a reserved port.
        reserved.clear();
        // A shell on macOS allows only 256 files.
        drop(platform::raise_descriptor_limit());
    }

    // A broker's start returns only once the cluster has formed, so all brokers start at once.
    let mut starting = JoinSet::new();
    for (id, own_address) in (1..=count).zip(&seeds) {
        let directory = data.join(format!("broker-{id}"));
        let mut overrides = vec![
            ("BROKER_ID", id.to_string()),
            ("BROKER_DATA_DIR", directory.display().to_string()),
            ("KAFKA_LISTEN", "127.0.0.1:0".to_owned()),
            ("ADMIN_LISTEN", String::new()),
        ];
        if count > 1 {
            overrides.extend([
                ("CLUSTER_LISTEN", own_address.clone()),
                ("CLUSTER_SEEDS", seeds.join(",")),
            ]);
        }
        let env = overrides
            .into_iter()
            .map(|(key, value)| (format!("OTTLA_{key}"), value))
            .collect();
        let config = Config::load(&Sources {
            file: Some(("config", config)),
            env,
            flags: Vec::new(),
        })?;
        let store = ottla_bucket_backends::open(&config.storage)?;
        let env = environment(&directory)?;
        let start = Broker::start_with_store(config, env, Tuning::default(), store);
        starting.spawn(async move { start.await.map(|broker| (id, broker)) });
    }

    let mut brokers = Vec::new();
    while let Some(started) = starting.join_next().await {
        brokers.push(started??);
    }
    brokers.sort_by_key(|(id, _)| *id);
    Ok(brokers.into_iter().map(|(_, broker)| broker).collect())
}

/// Binds a free port without listening, which keeps the kernel from assigning the port again but
/// lets a broker bind it.
fn reserve_port() -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    Ok(socket)
}

fn environment(directory: &Path) -> Result<Env, Cause> {
    Ok(Env {
        disk: Arc::new(MmapDisk::open(
            directory.to_owned(),
            MmapOptions::default(),
        )?),
        network: Arc::new(TokioNetwork),
        clock: Arc::new(SystemClock),
        seed: rand::random(),
        boot_id: "test".to_owned(),
        // `ottla serve` exits here, which would end all other tests of the process too.
        fatal: Arc::new(|fatal| panic!("the disk of a test broker failed: {}", fatal.reason)),
        tamper: None,
        flaws: Flaws::NONE,
    })
}
