//! Code shared by all subcommands that connect to a broker: connection flags, errors and their exit
//! codes, and output.

use std::future::Future;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::time::Duration;

use clap::ValueEnum;
use ottla_base::printable::{shown, shown_lines};
use ottla_client::{Client, ClientError};
use ottla_config::{HostPort, Protocol, lenient};
use ottla_protocol::error_code::ErrorCode;

use crate::exit::Exit;
use crate::login::{Login, Profile, ProfileName, Profiles};
use crate::{config_value, quantity};

/// The default time to wait for a broker's response.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The port used for a broker address that has none.
pub const DEFAULT_PORT: u16 = 9092;

/// The error codes that indicate an ACL denial.
const AUTHORIZATION_ERRORS: [ErrorCode; 4] = [
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
];

/// The current profile, if this process has read it. No argument mentions it, so errors do.
static CURRENT_PROFILE: OnceLock<ProfileName> = OnceLock::new();
/// Set once a bootstrap broker has responded. Later connection errors concern other brokers.
static HAS_CONNECTED: OnceLock<()> = OnceLock::new();

/// The flags for connecting to a cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct Connect {
    /// Bootstrap brokers. The port defaults to 9092. Defaults to the profile's bootstrap.servers,
    /// or else 127.0.0.1:9092.
    #[arg(
        short,
        long,
        env = "OTTLA_BROKERS",
        value_name = "HOST:PORT,...",
        alias = "bootstrap-server",
        value_parser = brokers
    )]
    pub brokers: Vec<Brokers>,
    /// Seconds to wait for a broker's response.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    pub timeout: Duration,
    /// The TLS and SASL flags.
    #[command(flatten)]
    pub login: Login,
}

impl Connect {
    /// Connects to the cluster.
    ///
    /// # Errors
    /// Fails if a credentials file cannot be used, no broker responds, or a broker rejects the
    /// client.
    pub async fn client(&self) -> Result<Client, Failure> {
        self.client_with_profile(&self.profile()?).await
    }

    /// Reads the specified profile, or else the current one. The current profile does not apply if
    /// brokers are specified, so that its credentials are not sent to another cluster.
    pub fn profile(&self) -> Result<Profile, Failure> {
        let read = || {
            if self.brokers.is_empty()
                && let Some(name) = self.login.current_profile()?
            {
                let name = CURRENT_PROFILE.get_or_init(|| name);
                return Profile::read(&Profiles::of_user()?.find(name)?);
            }
            self.login.profile()
        };
        read().map_err(Failure::Usage)
    }

    /// Returns the contents of a profile that connects like these flags.
    pub fn to_properties(&self) -> Result<String, Failure> {
        let base = self.login.profile().map_err(Failure::Usage)?;
        let (addresses, scheme) = self.addresses(&base)?;
        let mut profile = self.login.merged(&base, scheme).map_err(Failure::Usage)?;
        profile.brokers = Some(addresses.join(","));
        profile.to_properties().map_err(Failure::Usage)
    }

    /// Connects to the cluster with a profile that the caller has already read.
    pub async fn client_with_profile(&self, profile: &Profile) -> Result<Client, Failure> {
        let (addresses, scheme) = self.addresses(profile)?;
        let credentials = self
            .login
            .credentials(profile, scheme)
            .map_err(Failure::Usage)?;
        let client = Client::connect(&addresses, credentials, self.timeout).await?;
        HAS_CONNECTED.get_or_init(|| ());
        Ok(client)
    }

    /// Returns the bootstrap addresses and their protocol prefix.
    fn addresses(&self, profile: &Profile) -> Result<(Vec<String>, Option<Protocol>), Failure> {
        let mut all = self.brokers.clone();
        if all.is_empty() {
            let named = brokers(profile.brokers.as_deref().unwrap_or("127.0.0.1"));
            all.push(named.map_err(|why| {
                Failure::Usage(format!("the profile's bootstrap.servers: {why}"))
            })?);
        }

        let (addresses, schemes): (Vec<String>, Vec<_>) =
            all.into_iter().flat_map(|brokers| brokers.0).unzip();
        let scheme = schemes.iter().flatten().next().copied();
        if schemes.iter().flatten().any(|other| Some(*other) != scheme) {
            return Err(Failure::Usage(
                "the broker addresses have different protocol prefixes".to_owned(),
            ));
        }
        Ok((addresses, scheme))
    }
}

/// The addresses in one `--brokers` value, each with its protocol prefix if that protocol uses TLS
/// or SASL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Brokers(Vec<(String, Option<Protocol>)>);

/// The output format of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable output.
    #[default]
    Table,
    /// Machine-readable output with stable keys.
    Json,
}

/// The error of a failed subcommand.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The cluster rejected a request or was unreachable.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Reading input or writing output failed.
    #[error("{what}: {source}")]
    Io {
        /// The stream or operation that failed.
        what: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// Data from a broker or a file is corrupt or malformed.
    #[error("{}: {problem}", shown(.what))]
    Data {
        /// The source of the data.
        what: String,
        /// A description of the problem.
        problem: String,
    },
    /// The group does not exist.
    #[error("group {} does not exist", shown(.0))]
    NoGroup(String),
    /// The user, ACL, quota or schema does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The arguments conflict with each other or with the resource that they apply to.
    #[error("{0}")]
    Usage(String),
    /// The schema registry rejected a request, or a check failed.
    #[error("{0}")]
    Rejected(String),
    /// The schema registry is unreachable, or cannot respond at the moment.
    #[error("{0}")]
    Unavailable(String),
    /// The cluster is not healthy; the details have been printed.
    #[error("the cluster is not healthy")]
    Unhealthy,
    /// A second signal arrived while the command was shutting down after the first.
    #[error(
        "interrupted before the group's offsets were committed: the next consumer may read some \
         records again"
    )]
    Interrupted,
    /// A signal arrived before the end of a transaction's input.
    #[error("stopped before the end of the input")]
    Stopped,
    /// Some of several operations failed. Each error has already been printed to stderr.
    #[error("{failed} of {of} failed")]
    Partial {
        /// The number of failed operations.
        failed: usize,
        /// The total number of operations.
        of: usize,
    },
}

impl Failure {
    /// Returns the exit code for this failure.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            // A reader such as `head` closed our output early, which is not a failure.
            Self::Io { source, .. } if source.kind() == io::ErrorKind::BrokenPipe => Exit::Done,
            Self::Client(error) if error.is_unreachable() => Exit::Unreachable,
            Self::Client(ClientError::NoPartition { .. })
            | Self::NoGroup(_)
            | Self::NotFound(_) => Exit::NotFound,
            Self::Client(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                Exit::NotFound
            }
            Self::Client(error) if error.code() == Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {
                Exit::NotFound
            }
            Self::Unavailable(_) => Exit::Unreachable,
            Self::Usage(_) => Exit::Usage,
            Self::Client(_)
            | Self::Io { .. }
            | Self::Data { .. }
            | Self::Rejected(_)
            | Self::Unhealthy
            | Self::Interrupted
            | Self::Stopped
            | Self::Partial { .. } => Exit::Failed,
        }
    }

    /// Returns whether the request was denied by ACLs.
    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Client(error) if error.code().is_some_and(|code| AUTHORIZATION_ERRORS.contains(&code)))
    }

    /// Wraps an error from writing to standard output.
    #[must_use]
    pub fn stdout(source: io::Error) -> Self {
        Self::Io {
            what: "standard output",
            source,
        }
    }
}

/// Runs a subcommand to completion and prints its error, if any, to stderr.
pub fn run(command: impl Future<Output = Result<(), Failure>>) -> Exit {
    run_erased(pin!(command))
}

/// Takes a trait object, so that the runtime is compiled once and not for every subcommand.
fn run_erased(command: Pin<&mut dyn Future<Output = Result<(), Failure>>>) -> Exit {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(command),
        Err(source) => Err(Failure::Io {
            what: "starting",
            source,
        }),
    };
    finish(result)
}

/// Prints the failure, if any, to stderr, and returns the exit code.
pub fn finish(result: Result<(), Failure>) -> Exit {
    let Err(failure) = result else {
        return Exit::Done;
    };
    let exit = failure.exit();
    if exit != Exit::Done {
        eprintln!("ottla: {}", shown_lines(&failure.to_string()));
    }
    if failure.is_unauthorized() {
        eprintln!(
            "ottla: this client is not authorized; an administrator can find out why with `ottla \
             acl why`"
        );
    }
    match CURRENT_PROFILE.get() {
        _ if exit == Exit::Done => {}
        Some(name) => eprintln!(
            "ottla: the current profile is {name}; see `ottla profile show` and `ottla profile use`"
        ),
        None if HAS_CONNECTED.get().is_some() => {}
        None if matches!(&failure, Failure::Client(error) if is_not_listening(error)) => eprintln!(
            "ottla: start a broker with `ottla serve`, or specify one with --brokers HOST:PORT"
        ),
        None => {}
    }
    exit
}

/// Returns whether no bootstrap broker accepted a connection.
fn is_not_listening(error: &ClientError) -> bool {
    match error {
        ClientError::NoBroker(errors) => errors.iter().all(is_not_listening),
        error => matches!(error, ClientError::Connect { .. }),
    }
}

/// Prints text verbatim. The caller must escape any names chosen by clients.
///
/// # Errors
/// Fails if writing to standard output fails.
pub fn print_text(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .map_err(Failure::stdout)
}

/// Pretty-prints a JSON value.
///
/// # Errors
/// Fails if writing to standard output fails.
pub fn print_json(value: &serde_json::Value) -> Result<(), Failure> {
    let mut text = String::new();
    for c in format!("{value:#}\n").chars() {
        // JSON allows DEL and the C1 control characters unescaped, but terminals interpret them.
        match c {
            '\u{7f}'..='\u{9f}' => text.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => text.push(c),
        }
    }
    print_text(&text)
}

/// Prints a table with a header row. Each column is as wide as its widest cell, and control
/// characters are escaped.
///
/// # Errors
/// Fails if writing to standard output fails.
pub fn print_table<const N: usize>(
    columns: [&str; N],
    rows: &[[String; N]],
) -> Result<(), Failure> {
    print_text(&table(columns, rows))
}

fn table<const N: usize>(columns: [&str; N], rows: &[[String; N]]) -> String {
    let header = columns.map(ToOwned::to_owned);
    let rows: Vec<[String; N]> = rows
        .iter()
        .map(|row| row.each_ref().map(|cell| shown(cell)))
        .collect();
    let width = |at: usize| {
        std::iter::once(&header)
            .chain(&rows)
            .map(|row| row[at].chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);

    let mut text = String::new();
    for row in std::iter::once(&header).chain(&rows) {
        let mut line = String::new();
        for (at, cell) in row.iter().enumerate() {
            let pad = widths[at] - cell.chars().count();
            line.push_str(cell);
            line.extend(std::iter::repeat_n(' ', pad + 2));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Parses a list of broker addresses.
pub fn brokers(text: &str) -> Result<Brokers, String> {
    let all = lenient::list(text).into_iter().map(|part| {
        let (scheme, rest) = part.split_once("://").unwrap_or_default();
        let protocol = Protocol::WORDS
            .iter()
            .find(|(name, it)| name.eq_ignore_ascii_case(scheme) && *it != Protocol::Plaintext);
        let address = address(if protocol.is_some() { rest } else { part })
            .map_err(|cause| format!("{part}: {cause}"));
        address.map(|address| (address, protocol.map(|(_, protocol)| *protocol)))
    });
    match all.collect::<Result<Vec<_>, _>>()? {
        none if none.is_empty() => Err("expected a broker address as host:port".to_owned()),
        all => Ok(Brokers(all)),
    }
}

/// Parses `host:port`, `host`, `[::1]:port` or `[::1]`.
fn address(text: &str) -> Result<String, String> {
    let text = lenient::strip_scheme(text)?;
    let has_port = text
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    let bare_v6 = text.parse::<std::net::Ipv6Addr>().is_ok();
    let whole = match (bare_v6, has_port) {
        (true, _) => format!("[{text}]:{DEFAULT_PORT}"),
        (false, true) => text.to_owned(),
        (false, false) if text.contains(':') && !text.ends_with(']') => {
            return Err("the port must be a number".to_owned());
        }
        (false, false) => format!("{text}:{DEFAULT_PORT}"),
    };

    // `SocketAddr` also accepts an IPv6 address with a zone id.
    let is_address = HostPort::parse(&whole).is_some() || whole.parse::<SocketAddr>().is_ok();
    if is_address {
        Ok(whole)
    } else {
        Err("expected a broker address as host:port".to_owned())
    }
}

/// Parses a duration with a unit, or a number of seconds, which may be fractional.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let number = lenient::unquoted(text).trim_end_matches('s').trim_end();
    let number: f64 = match number.parse() {
        Ok(number) => number,
        Err(_) => quantity::parse_duration(text)? as f64 / 1000.0,
    };
    match Duration::try_from_secs_f64(number) {
        Ok(duration) if !duration.is_zero() && duration <= Duration::from_secs(86_400) => {
            Ok(duration)
        }
        _ => Err("expected more than 0 and at most 86400 seconds".to_owned()),
    }
}

/// Parses a topic config given as `KEY=VALUE`, and strips spaces and quotes around both parts.
///
/// A list value may be enclosed in brackets, as in Kafka's tools. A value with a unit, like `7d`,
/// is converted to a number.
pub fn config(text: &str) -> Result<(String, String), String> {
    let (key, value) = setting(lenient::unquoted(text))?;
    let value = lenient::unquoted(&value);
    let value = value
        .strip_prefix('[')
        .and_then(|inner| inner.strip_suffix(']'))
        .unwrap_or(value);
    let key = lenient::unquoted(&key);
    Ok((key.to_owned(), config_value::parse_value(key, value)?))
}

/// Parses `KEY=VALUE` without trimming either part.
pub fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

#[cfg(test)]
mod tests;
