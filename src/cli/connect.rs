//! Shared by all subcommands that talk to a broker: addresses, login, timeout, failures and their exit codes, printing.

use std::future::Future;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::Duration;

use clap::ValueEnum;

use super::client::{Client, ClientError};
use super::exit::Exit;
use super::login::{Login, Profile};
use super::shown::{shown, shown_lines};
use crate::config::{HostPort, Protocol, lenient};
use crate::protocol::error_code::ErrorCode;

/// How long a broker may take to answer, unless the arguments say otherwise.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The port of a broker that was named without one.
pub(super) const DEFAULT_PORT: u16 = 9092;

/// The errors with which ACLs refuse a client.
const NO_RIGHT: [ErrorCode; 4] = [
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
];

/// Where the brokers are.
#[derive(Clone, Debug, clap::Args)]
pub struct Connect {
    /// Brokers to ask first; the others are learnt from them. A port left out is 9092. Left out: the profile's, or
    /// 127.0.0.1:9092.
    #[arg(
        short,
        long,
        env = "OTTLA_BROKERS",
        value_name = "HOST:PORT,...",
        alias = "bootstrap-server",
        value_parser = brokers
    )]
    pub brokers: Vec<Brokers>,
    /// Give up when a broker has not answered for so many seconds.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    pub timeout: Duration,
    /// TLS and SASL.
    #[command(flatten)]
    pub login: Login,
}

impl Connect {
    /// Connects to the cluster.
    ///
    /// # Errors
    /// If a file for the login cannot be used, none of the brokers answers, or one refuses the client.
    pub async fn client(&self) -> Result<Client, Failure> {
        self.client_by(&self.login.profile().map_err(Failure::Usage)?).await
    }

    /// As [`Connect::client`], with the profile that the caller has read.
    pub(super) async fn client_by(&self, profile: &Profile) -> Result<Client, Failure> {
        let mut all = self.brokers.clone();
        if all.is_empty() {
            let named = brokers(profile.brokers.as_deref().unwrap_or("127.0.0.1"));
            all.push(named.map_err(|why| Failure::Usage(format!("the profile's bootstrap.servers: {why}")))?);
        }
        let (addresses, schemes): (Vec<String>, Vec<_>) = all.into_iter().flat_map(|brokers| brokers.0).unzip();
        let scheme = schemes.iter().flatten().next().copied();
        if schemes.iter().flatten().any(|other| Some(*other) != scheme) {
            return Err(Failure::Usage("the brokers have different protocols before their addresses".to_owned()));
        }
        let credentials = self.login.credentials(profile, scheme).map_err(Failure::Usage)?;
        Ok(Client::connect(&addresses, credentials, self.timeout).await?)
    }
}

/// The addresses in one value of `--brokers`, each with the protocol before it if that has TLS or a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Brokers(Vec<(String, Option<Protocol>)>);

/// How results are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people.
    #[default]
    Table,
    /// For programs: the keys do not change.
    Json,
}

/// Why a subcommand failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The cluster refused, or was not reached.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Input could not be read or output not be written.
    #[error("{what}: {source}")]
    Io {
        /// What was read or written.
        what: &'static str,
        /// What the operating system said.
        source: io::Error,
    },
    /// Data from a broker or a file is damaged or malformed.
    #[error("{}: {problem}", shown(.what))]
    Data {
        /// Where the data comes from.
        what: String,
        /// What is wrong with it.
        problem: String,
    },
    /// There is no such group.
    #[error("there is no group {}", shown(.0))]
    NoGroup(String),
    /// There is no such user, ACL or quota.
    #[error("{0}")]
    NotFound(String),
    /// The arguments do not fit each other, or what they are applied to.
    #[error("{0}")]
    Usage(String),
    /// The cluster is not healthy; the details have been printed.
    #[error("the cluster is not healthy")]
    Unhealthy,
    /// A second signal came while the command was stopping after the first one.
    #[error("stopped before the group had what was printed: the next to read may print some of it again")]
    Interrupted,
    /// A signal came before a transaction's input had ended.
    #[error("stopped before the end of the input")]
    Stopped,
    /// Some of several operations failed; each error is on stderr already.
    #[error("{failed} of {of} failed")]
    Partial {
        /// How many failed.
        failed: usize,
        /// How many there were.
        of: usize,
    },
}

impl Failure {
    /// Returns the exit code for this failure.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            // The reader of our output, like `head`, has seen enough.
            Self::Io { source, .. } if source.kind() == io::ErrorKind::BrokenPipe => Exit::Done,
            Self::Client(error) if error.is_unreachable() => Exit::Unreachable,
            Self::Client(ClientError::NoPartition { .. }) | Self::NoGroup(_) | Self::NotFound(_) => Exit::NotFound,
            Self::Client(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Exit::NotFound,
            Self::Client(error) if error.code() == Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => Exit::NotFound,
            Self::Usage(_) => Exit::Usage,
            Self::Client(_)
            | Self::Io { .. }
            | Self::Data { .. }
            | Self::Unhealthy
            | Self::Interrupted
            | Self::Stopped
            | Self::Partial { .. } => Exit::Failed,
        }
    }

    /// Whether ACLs have refused the client.
    pub(super) fn lacks_right(&self) -> bool {
        matches!(self, Self::Client(error) if error.code().is_some_and(|code| NO_RIGHT.contains(&code)))
    }

    /// Wraps an error of standard output.
    #[must_use]
    pub fn stdout(source: io::Error) -> Self {
        Self::Io { what: "standard output", source }
    }
}

/// Runs a subcommand to its end and says on stderr why it failed, if it did.
pub fn run(command: impl Future<Output = Result<(), Failure>>) -> Exit {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(command),
        Err(source) => Err(Failure::Io { what: "starting", source }),
    };
    finish(result)
}

/// Prints the failure, if any, to stderr, and returns the exit code.
pub fn finish(result: Result<(), Failure>) -> Exit {
    let Err(failure) = result else { return Exit::Done };
    let exit = failure.exit();
    if exit != Exit::Done {
        eprintln!("ottla: {}", shown_lines(&failure.to_string()));
    }
    if failure.lacks_right() {
        eprintln!("ottla: this client lacks a right; an administrator finds out why with `ottla acl why`");
    }
    exit
}

/// Prints text as it is. The caller escapes names that clients have chosen.
///
/// # Errors
/// If standard output takes no more.
pub fn print_text(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(Failure::stdout)
}

/// Prints a JSON value, indented.
///
/// # Errors
/// If standard output takes no more.
pub fn print_json(value: &serde_json::Value) -> Result<(), Failure> {
    let mut text = String::new();
    for c in format!("{value:#}\n").chars() {
        // JSON allows DEL and the C1 controls unescaped, and terminals obey them.
        match c {
            '\u{7f}'..='\u{9f}' => text.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => text.push(c),
        }
    }
    print_text(&text)
}

/// Prints rows under their column names, each column as wide as its widest cell. Control characters are escaped.
///
/// # Errors
/// If standard output takes no more.
pub fn print_table<const N: usize>(columns: [&str; N], rows: &[[String; N]]) -> Result<(), Failure> {
    print_text(&table(columns, rows))
}

fn table<const N: usize>(columns: [&str; N], rows: &[[String; N]]) -> String {
    let header = columns.map(ToOwned::to_owned);
    let rows: Vec<[String; N]> = rows.iter().map(|row| row.each_ref().map(|cell| shown(cell))).collect();
    let width = |at: usize| std::iter::once(&header).chain(&rows).map(|row| row[at].chars().count()).max().unwrap_or(0);
    let mut text = String::new();
    for row in std::iter::once(&header).chain(&rows) {
        let mut line = String::new();
        for (at, cell) in row.iter().enumerate() {
            let pad = width(at) - cell.chars().count();
            line.push_str(cell);
            line.extend(std::iter::repeat_n(' ', pad + 2));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

fn brokers(text: &str) -> Result<Brokers, String> {
    let all = lenient::list(text).into_iter().map(|part| {
        let (scheme, rest) = part.split_once("://").unwrap_or_default();
        let protocol =
            Protocol::WORDS.iter().find(|(name, it)| name.eq_ignore_ascii_case(scheme) && *it != Protocol::Plaintext);
        let address = address(if protocol.is_some() { rest } else { part }).map_err(|cause| format!("{part}: {cause}"));
        address.map(|address| (address, protocol.map(|(_, protocol)| *protocol)))
    });
    match all.collect::<Result<Vec<_>, _>>()? {
        none if none.is_empty() => Err("a broker is named host:port".to_owned()),
        all => Ok(Brokers(all)),
    }
}

/// Reads `host:port`, `host`, `[::1]:port` or `[::1]`.
fn address(text: &str) -> Result<String, String> {
    let text = lenient::strip_scheme(text)?;
    let has_port = text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    let bare_v6 = text.parse::<std::net::Ipv6Addr>().is_ok();
    let whole = match (bare_v6, has_port) {
        (true, _) => format!("[{text}]:{DEFAULT_PORT}"),
        (false, true) => text.to_owned(),
        (false, false) if text.contains(':') && !text.ends_with(']') => {
            return Err("the port must be a number".to_owned());
        }
        (false, false) => format!("{text}:{DEFAULT_PORT}"),
    };
    // `SocketAddr` also reads an IPv6 address with its interface.
    let is_address = HostPort::parse(&whole).is_some() || whole.parse::<SocketAddr>().is_ok();
    if is_address { Ok(whole) } else { Err("a broker is named host:port".to_owned()) }
}

/// Reads a number of seconds, fractions too.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let number = lenient::unquoted(text).trim_end_matches('s').trim_end();
    let number: f64 = number.parse().map_err(|_| "a number of seconds is wanted, without another unit".to_owned())?;
    match Duration::try_from_secs_f64(number) {
        Ok(duration) if !duration.is_zero() && duration <= Duration::from_secs(86_400) => Ok(duration),
        _ => Err("more than 0 and at most 86400 seconds are wanted".to_owned()),
    }
}

/// Reads a topic's config, `KEY=VALUE`, without the spaces and quotes around either part.
///
/// A list may stand in brackets, as for Kafka's tools.
pub fn config(text: &str) -> Result<(String, String), String> {
    let (key, value) = setting(lenient::unquoted(text))?;
    let value = lenient::unquoted(&value);
    let value = value.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(value);
    Ok((lenient::unquoted(&key).to_owned(), value.to_owned()))
}

/// Reads `KEY=VALUE` exactly as typed.
pub fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("KEY=VALUE is wanted".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_gets_the_usual_one() {
        assert_eq!(address("kafka-1").unwrap(), "kafka-1:9092");
        assert_eq!(address("127.0.0.1:19092").unwrap(), "127.0.0.1:19092");
        assert_eq!(address("::1").unwrap(), "[::1]:9092");
        assert_eq!(address("[::1]").unwrap(), "[::1]:9092");
        assert_eq!(address("[::1]:1").unwrap(), "[::1]:1");
        assert!(address("host:port").is_err());
        assert!(address("").is_err());
    }

    #[test]
    fn brokers_are_read_as_other_clients_files_have_them() {
        let clean = brokers("a:1,b:9092").unwrap();
        for typed in ["a:1, b", "PLAINTEXT://a:1,PLAINTEXT://b:9092", r#""a:1","b""#, "a:1;b:9092,", "a:1 b\r"] {
            assert_eq!(brokers(typed).unwrap(), clean, "{typed:?}");
        }
        assert_eq!(brokers("sasl_ssl://b").unwrap().0, [("b:9092".to_owned(), Some(Protocol::SaslSsl))]);
        assert!(brokers("a:1,https://b:2").unwrap_err().starts_with("https://b:2: https:// asks for TLS"));
        assert!(brokers("a:1,b:x").unwrap_err().starts_with("b:x: the port"));
        assert!(brokers(" ").is_err());
    }

    #[test]
    fn a_topics_setting_is_read_with_what_stands_around_it() {
        let clean = |key: &str, value: &str| Ok((key.to_owned(), value.to_owned()));
        assert_eq!(config("retention.ms = 1000 "), clean("retention.ms", "1000"));
        assert_eq!(config(r#"cleanup.policy="delete""#), clean("cleanup.policy", "delete"));
        assert_eq!(config("cleanup.policy=[compact,delete]"), clean("cleanup.policy", "compact,delete"));
        assert_eq!(config("retention.ms="), clean("retention.ms", ""));
        assert!(config("retention.ms").is_err());
    }

    #[test]
    fn a_table_is_as_wide_as_its_cells_and_no_wider() {
        let rows = [["a".to_owned(), "1".to_owned()], ["längst".to_owned(), String::new()]];
        assert_eq!(table(["NAME", "N"], &rows), "NAME    N\na       1\nlängst\n");
    }

    #[test]
    fn a_cell_cannot_control_the_terminal_or_add_a_row() {
        assert_eq!(table(["ID"], &[["x\x1b[2K\ny\u{9b}".to_owned()]]), "ID\nx\\u{1b}[2K\\ny\\u{9b}\n");
    }

    #[test]
    fn a_reader_that_has_seen_enough_is_no_failure() {
        let closed = Failure::stdout(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!(closed.exit(), Exit::Done);
        assert_eq!(Failure::Usage(String::new()).exit(), Exit::Usage);
    }

    #[test]
    fn seconds_are_bounded() {
        assert_eq!(seconds("0.5").unwrap(), Duration::from_millis(500));
        assert_eq!(seconds("3s").unwrap(), Duration::from_secs(3));
        assert!(seconds("0").is_err() && seconds("-1").is_err() && seconds("1e9").is_err() && seconds("x").is_err());
    }
}
