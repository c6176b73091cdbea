//! Manages a directory with a private CA, the certificates it has signed, and the password and
//! profile of the `admin` user.

use std::fs;
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ottla_cli_common::login::escaped;
use ottla_client::read_secret;
use ottla_client_commands::user::new_password;
use ottla_security::ADMIN;
use ottla_security::authority::{CertificateAuthority, IssuedCertificate};
use ottla_security::tls::FILES;

/// The host names that clients use to reach a broker on the same machine.
pub(super) const LOCAL_HOSTS: [&str; 2] = ["localhost", "127.0.0.1"];
/// The default validity period of a certificate, in days.
pub(super) const DAYS: u16 = 365;
/// The validity period of the CA, in days. It is long because replacing the CA requires a change on
/// every client.
pub(super) const CA_DAYS: u16 = 7300;
/// The number of seconds by which certificates are backdated, because the clocks of other machines
/// may be behind.
const BACKDATE_SECONDS: i64 = 3600;
/// The file in a broker's directory that lists the host names in the broker's certificate.
const HOSTS: &str = "hosts";
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// A certificate directory. Its methods return errors as user-facing messages.
pub(super) struct CertificateDirectory {
    path: PathBuf,
    authority: CertificateAuthority,
    authority_cert: String,
}

impl CertificateDirectory {
    /// Opens the directory, and creates the CA and the admin password if they are missing. Never
    /// replaces existing ones.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let path = std::path::absolute(path).map_err(path_error(path))?;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)
            .map_err(path_error(&path))?;
        // Without the lock, two concurrent commands would each create a CA and mix up their files.
        let lock = fs::File::open(&path).map_err(path_error(&path))?;
        lock.lock().map_err(path_error(&path))?;

        let (key, cert) = (path.join("ca.key"), path.join("ca.crt"));
        match (key.exists(), cert.exists()) {
            (true, true) => {}
            (false, false) => {
                let made = CertificateAuthority::create(validity_period(CA_DAYS))?;
                replace(&key, &made.key, SECRET)?;
                replace(&cert, &made.cert, PUBLIC)?;
            }
            _ => {
                return Err(format!(
                    "{} contains only one of ca.key and ca.crt: restore the missing file, or use \
                     a new directory",
                    path.display()
                ));
            }
        }

        let authority =
            CertificateAuthority::open(&fs::read_to_string(&key).map_err(path_error(&key))?);
        let authority = authority.map_err(|why| format!("{}: {why}", key.display()))?;
        let directory = Self {
            authority,
            authority_cert: fs::read_to_string(&cert).map_err(path_error(&cert))?,
            path,
        };
        if !directory.password_file().exists() {
            replace(
                &directory.password_file(),
                &format!("{}\n", new_password()),
                SECRET,
            )?;
        }
        Ok(directory)
    }

    pub(super) fn password_file(&self) -> PathBuf {
        self.path.join("admin.password")
    }

    pub(super) fn profile(&self) -> PathBuf {
        self.path.join("admin.properties")
    }

    pub(super) fn ca_file(&self) -> PathBuf {
        self.path.join("ca.crt")
    }

    pub(super) fn broker_dir(&self, id: i32) -> PathBuf {
        self.path.join(format!("broker-{id}"))
    }

    /// Returns the id and host names of each broker that has a certificate in this directory.
    pub(super) fn brokers(&self) -> Result<Vec<(i32, Vec<String>)>, String> {
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(path_error(&self.path))? {
            let name = entry.map_err(path_error(&self.path))?.file_name();
            if let Some(id) = name
                .to_str()
                .and_then(|name| name.strip_prefix("broker-")?.parse().ok())
            {
                let file = self.broker_dir(id).join(HOSTS);
                all.push((
                    id,
                    fs::read_to_string(&file)
                        .map_err(path_error(&file))?
                        .lines()
                        .map(str::to_owned)
                        .collect(),
                ));
            }
        }
        all.sort();
        Ok(all)
    }

    /// Issues a broker certificate.
    pub(super) fn broker(&self, id: i32, hosts: &[String], days: u16) -> Result<(), String> {
        self.store(
            &self.broker_dir(id),
            &self
                .authority
                .broker(&format!("broker-{id}"), hosts, validity_period(days))?,
        )?;
        replace(
            &self.broker_dir(id).join(HOSTS),
            &(hosts.join("\n") + "\n"),
            PUBLIC,
        )
    }

    /// Issues a client certificate and returns its directory.
    pub(super) fn client(&self, name: &str, days: u16) -> Result<PathBuf, String> {
        let directory = self.path.join(format!("client-{name}"));
        self.store(
            &directory,
            &self.authority.client(name, validity_period(days))?,
        )
        .map(|()| directory)
    }

    /// Writes the CA certificate, the key and the certificate. A broker that reloads between two of
    /// the writes finds a mismatched key, and keeps its old pair until the next reload.
    fn store(&self, directory: &Path, issued: &IssuedCertificate) -> Result<(), String> {
        fs::create_dir_all(directory).map_err(path_error(directory))?;
        let [cert, key, ca] = FILES.map(|name| directory.join(name));
        replace(&ca, &self.authority_cert, PUBLIC)?;
        replace(&key, &issued.key, SECRET)?;
        replace(&cert, &issued.cert, PUBLIC)
    }

    /// Writes the profile of `admin` as Java client properties, so that Kafka's own tools can read
    /// it too.
    pub(super) fn write_profile(&self, brokers: &str) -> Result<(), String> {
        let password = read_secret(&self.password_file())?
            .replace('\\', r"\\")
            .replace('"', "\\\"");
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let text = format!(
            "bootstrap.servers={brokers}\nsecurity.protocol=SASL_SSL\nsasl.\
             mechanism=SCRAM-SHA-256\nsasl.jaas.config={module} required username=\"{ADMIN}\" \
             password=\"{}\";\nssl.truststore.type=PEM\nssl.truststore.location={}\n",
            escaped(&password),
            escaped(&self.ca_file().to_string_lossy()),
        );
        replace(&self.profile(), &text, SECRET)
    }
}

fn validity_period(days: u16) -> Range<i64> {
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
        .cast_signed();
    now - BACKDATE_SECONDS..now + i64::from(days) * 86_400
}

fn path_error(path: &Path) -> impl FnOnce(io::Error) -> String + use<> {
    let name = path.display().to_string();
    move |error| format!("{name}: {error}")
}

/// Replaces a file atomically: a reader sees either the old or the new content, never a partial
/// write.
fn replace(file: &Path, text: &str, mode: u32) -> Result<(), String> {
    let new = file.with_extension(format!("{:08x}.new", rand::random::<u32>()));
    let mut opened = fs::File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&new)
        .map_err(path_error(file))?;
    let written = opened
        .write_all(text.as_bytes())
        .and_then(|()| opened.sync_all())
        .and_then(|()| fs::rename(&new, file));
    if written.is_err() {
        // Ignore a failed cleanup and report the write error.
        let _ = fs::remove_file(&new);
    }
    written.map_err(path_error(file))
}
