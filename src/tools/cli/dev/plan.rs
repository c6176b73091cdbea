//! Plans a local cluster: the brokers' ports, directories and environment variables, and the
//! welcome message.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use ottla_cli_common::connect::DEFAULT_PORT;
use ottla_cli_common::notice;
use ottla_notation::value::shell_quote;

use super::error::DevError;
use super::http_ports::HttpPorts;
use crate::certificates::{CertificateDirectory, DAYS, LOCAL_HOSTS};

/// The largest number of brokers whose port ranges do not overlap.
pub(super) const BROKERS_MAX: u16 = 100;
/// The offset of a broker's inter-broker port from its Kafka port.
const CLUSTER_PORT: u16 = 100;
/// The offset of a broker's admin port (metrics and probes) from its Kafka port.
const ADMIN_PORT: u16 = 552;
/// Shorter than the default, so that a few records are uploaded while the developer watches.
const UPLOAD_INTERVAL_SECONDS: u32 = 10;

/// The layout of a local cluster with the brokers 1 to `number`, whose ports start at `port`.
pub(super) struct Plan {
    number: u16,
    port: u16,
    pub(super) http: HttpPorts,
    /// The certificate directory, if the cluster is secured.
    secure: Option<CertificateDirectory>,
    /// The variables that configure the object store.
    storage: Vec<(&'static str, String)>,
}

impl Plan {
    /// Plans `number` brokers.
    ///
    /// # Errors
    /// Fails if the highest port needed would exceed 65535.
    pub(super) fn new(number: u16, port: u16) -> Result<Self, DevError> {
        let last = u32::from(port) + u32::from(ADMIN_PORT) + u32::from(number) - 1;
        match u16::try_from(last) {
            Ok(_) => Ok(Self {
                number,
                port,
                http: HttpPorts::default(),
                secure: None,
                storage: Vec::new(),
            }),
            Err(_) => Err(DevError::Ports { port, number, last }),
        }
    }

    /// Generates the certificates and the `admin` profile if `is_secure` is set.
    ///
    /// # Errors
    /// Fails if the files cannot be written, or if the data belongs to a secured cluster and
    /// `is_secure` is not set.
    pub(super) fn configure_security(
        &mut self,
        data: &DataRoot,
        is_secure: bool,
    ) -> Result<(), DevError> {
        let path = data.path.join("certs");
        if !is_secure {
            return if path.join("ca.key").exists() {
                Err(DevError::Secure(data.path.clone()))
            } else {
                Ok(())
            };
        }
        let made = CertificateDirectory::open(&path).and_then(|directory| {
            let hosts = LOCAL_HOSTS.map(str::to_owned);
            self.brokers()
                .try_for_each(|broker| directory.broker(broker.into(), &hosts, DAYS))?;
            directory
                .write_profile(&self.bootstrap())
                .map(|()| directory)
        });
        self.secure = Some(made.map_err(DevError::Certificates)?);
        Ok(())
    }

    /// Gives the brokers a shared directory as their object store, unless the environment names
    /// another store or disables it.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub(super) fn configure_storage(&mut self, data: &DataRoot) -> Result<(), DevError> {
        const URL: &str = "OTTLA_STORAGE_URL";
        const INTERVAL: &str = "OTTLA_STORAGE_UPLOAD_INTERVAL_SECONDS";
        if std::env::var_os(URL).is_some() {
            return Ok(());
        }
        let path = data.path.join("storage");
        let created = fs::create_dir_all(&path).and_then(|()| path.canonicalize());
        let path = created.map_err(DevError::io(format!("create {}", path.display())))?;
        self.storage = vec![(URL, format!("file://{}", path.display()))];
        if std::env::var_os(INTERVAL).is_none() {
            self.storage
                .push((INTERVAL, UPLOAD_INTERVAL_SECONDS.to_string()));
        }
        Ok(())
    }

    pub(super) fn brokers(&self) -> impl Iterator<Item = u16> + use<> {
        1..=self.number
    }

    /// Returns a broker's ports, each with a description of its purpose.
    fn ports(&self, broker: u16) -> [(u16, &'static str); 3] {
        let kafka = self.port + broker - 1;
        [
            (kafka, "Kafka clients"),
            (kafka + CLUSTER_PORT, "other brokers"),
            (kafka + ADMIN_PORT, "metrics"),
        ]
    }

    fn address(port: u16) -> String {
        format!("127.0.0.1:{port}")
    }

    /// Checks that the ports are free. If another process binds one of them later, the broker
    /// reports the error itself.
    ///
    /// # Errors
    /// Fails with a list of all unavailable ports.
    pub(super) fn check_ports(&self) -> Result<(), DevError> {
        let mut taken = Vec::new();
        for broker in self.brokers() {
            for (port, what) in self.ports(broker) {
                if let Err(error) = super::http_ports::check_free(port) {
                    let why = match error.kind() {
                        io::ErrorKind::AddrInUse => "is in use".to_owned(),
                        _ => format!("is not available: {error}"),
                    };
                    taken.push(format!("port {port} (broker-{broker}, for {what}) {why}"));
                }
            }
        }
        if taken.is_empty() {
            Ok(())
        } else {
            Err(DevError::InUse(taken))
        }
    }

    /// Returns the environment variables that configure the given broker.
    pub(super) fn environment(&self, broker: u16, data: &DataRoot) -> Vec<(&'static str, String)> {
        let [kafka, cluster, admin] = self.ports(broker).map(|(port, _)| Self::address(port));
        let seeds: Vec<String> = self
            .brokers()
            .map(|seed| Self::address(self.ports(seed)[1].0))
            .collect();
        let mut all = vec![
            ("OTTLA_BROKER_ID", broker.to_string()),
            (
                "OTTLA_BROKER_DATA_DIR",
                data.of(broker).display().to_string(),
            ),
            ("OTTLA_KAFKA_LISTEN", kafka),
            ("OTTLA_CLUSTER_LISTEN", cluster),
            ("OTTLA_CLUSTER_SEEDS", seeds.join(",")),
            ("OTTLA_ADMIN_LISTEN", admin),
        ];
        all.extend(self.http.environment(broker));
        all.extend(self.storage.iter().cloned());
        if let Some(directory) = &self.secure {
            all.extend([
                ("OTTLA_KAFKA_PROTOCOL", "SASL_SSL".to_owned()),
                (
                    "OTTLA_TLS_DIR",
                    directory.broker_dir(broker.into()).display().to_string(),
                ),
                (
                    "OTTLA_SECURITY_ADMIN_PASSWORD",
                    format!("file:{}", directory.password_file().display()),
                ),
            ]);
        }
        all
    }

    /// Returns the command that applies `action` to a broker of this cluster.
    pub(super) fn control_command(&self, action: &str, broker: u16) -> String {
        match self.port {
            DEFAULT_PORT => format!("ottla dev {action} {broker}"),
            port => format!("ottla dev {action} {broker} --port {port}"),
        }
    }

    /// Returns the profile of the user `admin`, if the cluster is secured.
    pub(super) fn profile(&self) -> Option<PathBuf> {
        self.secure.as_ref().map(CertificateDirectory::profile)
    }

    /// Returns the bootstrap addresses for Kafka clients.
    pub(super) fn bootstrap(&self) -> String {
        let addresses: Vec<String> = self
            .brokers()
            .map(|broker| Self::address(self.ports(broker)[0].0))
            .collect();
        addresses.join(",")
    }

    /// Returns the message that is printed when all brokers are ready. `pid` maps a broker id to
    /// its process id, and `urls` has the lines about the registry and the gateway.
    pub(super) fn welcome(
        &self,
        pid: impl Fn(u16) -> u32,
        urls: &str,
        data: &DataRoot,
        after: Duration,
        is_demo: bool,
    ) -> String {
        let bootstrap = self.bootstrap();
        let count = if self.number == 1 {
            "1 broker is".to_owned()
        } else {
            format!("{} brokers are", self.number)
        };
        let mut text = format!(
            "\n{count} ready after {:.1} s: {bootstrap}\n\n",
            after.as_secs_f64()
        );
        for broker in self.brokers() {
            let [kafka, cluster, admin] = self.ports(broker).map(|(port, _)| Self::address(port));
            let pid = pid(broker);
            text += &format!(
                "  broker-{broker}  pid {pid}  kafka {kafka}  cluster {cluster}  http://{admin}/metrics\n"
            );
        }
        let logs = data.logs();
        let (data, kept) = (
            data.path.display(),
            if data.is_temporary { "removed" } else { "kept" },
        );
        text += &format!("  data in {data}, {kept} on exit\n");
        text += &format!("  logs in {} (--logs prints them here)\n\n", logs.display());
        text += &format!("  console: http://{}/", Self::address(self.ports(1)[2].0));
        text += &match &self.secure {
            None => "\n".to_owned(),
            Some(directory) => format!(
                " (user admin, password in {})\n",
                directory.password_file().display()
            ),
        };
        text += urls;
        text += "\n";

        text += &match self.profile() {
            None => format!("  export OTTLA_BROKERS={bootstrap}\n"),
            Some(path) => format!(
                "  export OTTLA_PROFILE={}\n",
                shell_quote(&path.to_string_lossy())
            ),
        };
        text += &match &self.secure {
            _ if is_demo => "  ottla top\n  ottla consume shop.orders --offset end\n  ottla group \
                 describe shop-analytics\n  ottla queue describe shop-shipping\n\nThe demo is \
                 producing to the topics shop.* and consuming them.\n"
                .to_owned(),
            None => format!(
                "  ottla topic create orders --partitions 3\n  ottla cluster status\n  echo hello \
                 | kcat -P -b {bootstrap} -t orders\n  kcat -C -b {bootstrap} -t orders -o \
                 beginning -e\n\n"
            ),
            Some(_) => "  ottla topic create orders --partitions 3\n  ottla user set ann > \
                 ann.password\n  ottla acl allow --principal ann --producer --topic orders\n  echo \
                 hello | ottla produce orders --user ann --password-file ann.password\n\n"
                .to_owned(),
        };
        if let Some(directory) = &self.secure {
            text += &format!(
                "Other clients need SASL_SSL, SCRAM-SHA-256, and the CA certificate in {}.\n",
                directory.ca_file().display()
            );
        }
        // Two brokers do not tolerate a failure.
        if self.number > 2 {
            let [kill, restart] = ["kill", "restart"].map(|it| self.control_command(it, 2));
            text += &format!("To test failover, run `{kill}`, then `{restart}`.\n");
        }
        text + "Ctrl-C stops everything.\n\n"
    }
}

/// The directory that holds the data of all brokers. A temporary directory is removed on drop.
pub(super) struct DataRoot {
    path: PathBuf,
    is_temporary: bool,
}

impl DataRoot {
    /// Opens the given directory, or creates a temporary one.
    ///
    /// # Errors
    /// Fails if the directory cannot be created, or if it holds the data of more than `number`
    /// brokers.
    pub(super) fn open(given: Option<&Path>, number: u16) -> Result<Self, DevError> {
        let (path, is_temporary) = match given {
            Some(path) => (path.to_owned(), false),
            None => (
                std::env::temp_dir().join(format!("ottla-dev-{:08x}", rand::random::<u32>())),
                true,
            ),
        };
        let made = fs::DirBuilder::new()
            .recursive(!is_temporary)
            .mode(0o700)
            .create(&path);
        made.map_err(DevError::io(format!("create {}", path.display())))?;
        let data = Self { path, is_temporary };
        let more = (number + 1..=BROKERS_MAX)
            .rev()
            .find(|id| data.of(*id).exists());
        match more {
            Some(found) => Err(DevError::MoreBrokers {
                dir: data.path.clone(),
                found,
            }),
            None => Ok(data),
        }
    }

    /// Returns the directory of the log files.
    pub(super) fn logs(&self) -> PathBuf {
        self.path.join("logs")
    }

    pub(super) fn of(&self, broker: u16) -> PathBuf {
        self.path.join(format!("broker-{broker}"))
    }
}

impl Drop for DataRoot {
    fn drop(&mut self) {
        if !self.is_temporary {
            return;
        }
        if let Err(error) = fs::remove_dir_all(&self.path) {
            notice!("ottla: could not remove {}: {error}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_brokers_get_consecutive_default_ports_and_the_same_seeds() {
        let plan = Plan::new(3, 9092).unwrap();
        let data = DataRoot {
            path: "/data".into(),
            is_temporary: false,
        };
        let expected = [
            ("OTTLA_BROKER_ID", "2"),
            ("OTTLA_BROKER_DATA_DIR", "/data/broker-2"),
            ("OTTLA_KAFKA_LISTEN", "127.0.0.1:9093"),
            ("OTTLA_CLUSTER_LISTEN", "127.0.0.1:9193"),
            (
                "OTTLA_CLUSTER_SEEDS",
                "127.0.0.1:9192,127.0.0.1:9193,127.0.0.1:9194",
            ),
            ("OTTLA_ADMIN_LISTEN", "127.0.0.1:9645"),
            ("OTTLA_REGISTRY_LISTEN", "127.0.0.1:0"),
            ("OTTLA_GATEWAY_LISTEN", "127.0.0.1:0"),
            ("OTTLA_AMQP_LISTEN", "127.0.0.1:0"),
        ];
        assert_eq!(
            plan.environment(2, &data),
            Vec::from_iter(
                expected
                    .into_iter()
                    .map(|(name, value)| (name, value.to_owned()))
            )
        );
        assert_eq!(
            plan.bootstrap(),
            "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094"
        );
        let seeds = |broker| plan.environment(broker, &data).swap_remove(4);
        assert_eq!(seeds(1), seeds(3));
    }

    #[test]
    fn ports_are_distinct_at_the_broker_limit_and_cannot_exceed_65535() {
        let plan = Plan::new(BROKERS_MAX, 1).unwrap();
        let ports: std::collections::BTreeSet<u16> = plan
            .brokers()
            .flat_map(|broker| plan.ports(broker))
            .map(|(port, _)| port)
            .collect();
        assert_eq!(ports.len(), 300);
        assert!(Plan::new(1, u16::MAX - ADMIN_PORT).is_ok());
        assert!(matches!(
            Plan::new(2, u16::MAX - ADMIN_PORT),
            Err(DevError::Ports { last: 65536, .. })
        ));
    }

    #[test]
    fn a_port_in_use_is_reported_with_its_broker_and_purpose() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let error = Plan {
            number: 1,
            port,
            http: HttpPorts::default(),
            secure: None,
            storage: Vec::new(),
        }
        .check_ports()
        .unwrap_err()
        .to_string();
        assert!(
            error.starts_with(&format!(
                "port {port} (broker-1, for Kafka clients) is in use"
            )),
            "{error}"
        );
        assert!(error.contains("--port"), "{error}");
    }

    #[test]
    fn a_larger_clusters_directory_is_rejected_and_a_temporary_one_is_removed_on_drop() {
        let parent = tempfile::tempdir().unwrap();
        let given = parent.path().join("cluster");
        drop(DataRoot::open(Some(&given), 3).unwrap());
        fs::create_dir(given.join("broker-3")).unwrap();
        assert!(DataRoot::open(Some(&given), 3).is_ok());
        assert!(matches!(
            DataRoot::open(Some(&given), 2),
            Err(DevError::MoreBrokers { found: 3, .. })
        ));
        let data = DataRoot::open(None, 1).unwrap();
        let path = data.path.clone();
        fs::create_dir(data.of(1)).unwrap();
        drop(data);
        assert!(!path.exists());
    }

    #[test]
    fn the_restart_command_names_the_port_unless_it_is_the_default() {
        let command = |port| Plan::new(3, port).unwrap().control_command("restart", 2);
        assert_eq!(command(9092), "ottla dev restart 2");
        assert_eq!(command(19092), "ottla dev restart 2 --port 19092");
    }
}
