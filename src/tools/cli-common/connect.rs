//! The connection flags of a command, and how a command runs and reports its failure.

use std::cell::Cell;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use ottla_base::printable::{shown, shown_lines};
use ottla_client::{Client, ClientError};
use ottla_config::lenient;

pub use crate::arguments::Format;
use crate::bootstrap::{Bootstrap, BrokersParser};
pub use crate::bootstrap::{Brokers, DEFAULT_PORT, brokers};
use crate::exit::Exit;
pub use crate::failure::Failure;
use crate::login::{Login, Profile, ProfileName, Profiles};
use crate::notice;
use crate::source::{self, BROKERS, PASSWORD, Source};
use ottla_notation::{config_value, quantity};

/// The default time to wait for a broker's response.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The current profile, if this process has read it. No argument mentions it, so errors do.
static CURRENT_PROFILE: OnceLock<ProfileName> = OnceLock::new();
/// Set once a bootstrap broker has responded. Later connection errors concern other brokers.
static HAS_CONNECTED: OnceLock<()> = OnceLock::new();
/// Some commands connect many times, but they warn of overridden settings only once.
static OVERRIDE_WARNING: Once = Once::new();

thread_local! {
    /// The sources of the last connection's settings, and whether it was opened.
    static LAST_CONNECTION: Cell<Option<(String, bool)>> = const { Cell::new(None) };
}

/// The flags for connecting to a cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct Connect {
    /// Bootstrap brokers. The port defaults to 9092. Defaults to the profile's bootstrap.servers,
    /// or else 127.0.0.1:9092.
    #[arg(
        short,
        long,
        env = BROKERS,
        value_name = "HOST:PORT,...",
        alias = "bootstrap-server",
        value_parser = BrokersParser
    )]
    pub brokers: Vec<Brokers>,
    /// Seconds to wait for a broker's response.
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    pub timeout: Duration,
    /// The TLS and SASL flags.
    #[command(flatten)]
    pub login: Login,
}

/// Returns the addresses and credentials in a profile, without flags, variables or a default address.
///
/// # Errors
/// Returns what the profile lacks.
pub fn endpoints_of(profile: &Profile) -> Result<(Vec<String>, ottla_client::Credentials), String> {
    profile
        .brokers
        .as_ref()
        .ok_or("bootstrap.servers is missing")?;
    let bootstrap = Bootstrap::resolve(&[], profile).map_err(|it| it.to_string())?;
    let credentials = Login::for_other_cluster(None).credentials(profile, bootstrap.scheme)?;
    Ok((bootstrap.addresses, credentials))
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

    /// Connects to the cluster for a destructive command.
    ///
    /// # Errors
    /// Fails like [`Self::client`], and if `OTTLA_BROKERS` may lead to another cluster than
    /// `--profile`.
    pub async fn client_for_change(&self) -> Result<Client, Failure> {
        let profile = self.profile()?;
        let conflict = Bootstrap::resolve(&self.brokers, &profile)?.override_of(&profile);
        match (conflict, &profile.source) {
            (Some(conflict), Source::Profile(_)) => {
                Box::pin(self.client_if_same_cluster(&profile, &conflict)).await
            }
            _ => self.client_with_profile(&profile).await,
        }
    }

    /// Compares cluster ids, because different addresses can belong to one cluster.
    async fn client_if_same_cluster(
        &self,
        profile: &Profile,
        conflict: &str,
    ) -> Result<Client, Failure> {
        let refusal = |why: &str| {
            Failure::Usage(format!(
                "{conflict}, {why}. Nothing was changed: unset {BROKERS}, or choose the cluster \
                 with --brokers"
            ))
        };
        // The credentials in the flags and the environment may be meant for the other cluster.
        let probe = async |brokers: Vec<Brokers>| {
            let saved = Self {
                brokers,
                timeout: self.timeout,
                login: Login::for_other_cluster(None),
            };
            cluster_id(&mut Box::pin(saved.client_with_profile(profile)).await?).await
        };
        let mut expected = probe(Vec::new()).await;
        // `ottla cluster certs` has to guess the ports in the profile that it writes.
        if expected.is_err()
            && profile.authenticates_cluster()
            && Bootstrap::resolve(&self.brokers, profile)?.has_only_hosts_of(profile)
        {
            expected = probe(self.brokers.clone()).await;
        }
        let expected = expected.map_err(|failure| {
            refusal(&format!(
                "which may be another cluster (with only the profile's credentials: {failure})"
            ))
        })?;

        let mut client = Box::pin(self.client_with_profile(profile)).await?;
        match cluster_id(&mut client).await? == expected {
            true => Ok(client),
            false => Err(refusal("which is another cluster")),
        }
    }

    /// Reads the specified profile, or else the current one. The current profile does not apply if
    /// brokers are specified, so that its credentials are not sent to another cluster.
    pub fn profile(&self) -> Result<Profile, Failure> {
        let read = || {
            if self.brokers.is_empty()
                && let Some(name) = self.login.current_profile()?
            {
                let name = CURRENT_PROFILE.get_or_init(|| name);
                let mut profile = Profile::read(&Profiles::of_user()?.find(name)?)?;
                profile.source = Source::CurrentProfile(name.to_string());
                return Ok(profile);
            }
            self.login.profile()
        };
        read().map_err(Failure::Usage)
    }

    /// Returns the contents of a profile that connects like these flags. Prints to stderr which
    /// settings it copies from the environment or another profile.
    pub fn to_properties(&self) -> Result<String, Failure> {
        let base = self.login.profile().map_err(Failure::Usage)?;
        let (bootstrap, sources) = self.resolve(&base)?;
        let mut profile = self
            .login
            .merged(&base, bootstrap.scheme)
            .map_err(Failure::Usage)?;
        profile.brokers = Some(bootstrap.addresses.join(","));
        let properties = profile.to_properties().map_err(Failure::Usage)?;
        if let Some(sources) = sources {
            notice!("ottla: copying into the profile: {}", shown(&sources));
        }
        Ok(properties)
    }

    /// Connects to the cluster with a profile that the caller has already read.
    pub async fn client_with_profile(&self, profile: &Profile) -> Result<Client, Failure> {
        let (
            Bootstrap {
                addresses, scheme, ..
            },
            sources,
        ) = self.resolve(profile)?;
        ottla_client::observe_throttling(note_throttling);
        let client = match self.login.credentials(profile, scheme) {
            Ok(credentials) => Client::connect(&addresses, credentials, self.timeout)
                .await
                .map_err(Failure::from),
            Err(why) => Err(Failure::Usage(why)),
        };
        let settings = sources.map(|it| format!("settings for {}: {it}", addresses.join(",")));
        LAST_CONNECTION.set(settings.map(|it| (it, client.is_ok())));
        if client.is_ok() {
            HAS_CONNECTED.get_or_init(|| ());
        }
        client
    }

    /// Returns the bootstrap brokers and a description of the settings' sources. Warns if the
    /// environment overrides the profile.
    fn resolve(&self, profile: &Profile) -> Result<(Bootstrap, Option<String>), Failure> {
        let bootstrap = Bootstrap::resolve(&self.brokers, profile)?;
        let mut sources = vec![("brokers", bootstrap.source.clone())];
        sources.extend(self.login.sources(profile, bootstrap.scheme));

        let mut warnings = Vec::from_iter(bootstrap.override_of(profile));
        let saved = self.login.saved_password(profile);
        if sources.contains(&("password", Source::Variable(PASSWORD)))
            && saved.is_some()
            && saved != source::variable(PASSWORD)
        {
            warnings.push(format!(
                "{PASSWORD} overrides the password from {}",
                profile.source
            ));
        }
        if !warnings.is_empty() {
            OVERRIDE_WARNING
                .call_once(|| notice!("ottla: warning: {}", shown(&warnings.join("; "))));
        }
        Ok((bootstrap, source::describe(&sources)))
    }
}

async fn cluster_id(client: &mut Client) -> Result<String, Failure> {
    let id = client.metadata(Some(&[]), false).await?.cluster_id;
    id.map(|id| id.to_string())
        .ok_or_else(|| Failure::Rejected("the broker reports no cluster id".to_owned()))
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
    let connection = LAST_CONNECTION.take();
    let Err(failure) = result else {
        return Exit::Done;
    };
    let exit = failure.exit();
    if exit != Exit::Done {
        notice!("ottla: {}", shown_lines(&failure.to_string()));
    }
    if failure.is_unauthorized() {
        notice!(
            "ottla: this client is not authorized; an administrator can find out why with `ottla \
             acl why`"
        );
    }
    // The wrong cluster or user can explain these failures.
    if let Some((settings, is_open)) = connection
        && (!is_open
            || failure.is_unauthorized()
            || matches!(exit, Exit::Unreachable | Exit::NotFound))
    {
        notice!("ottla: {}", shown(&settings));
    }
    match CURRENT_PROFILE.get() {
        _ if exit == Exit::Done => {}
        Some(name) => notice!(
            "ottla: the current profile is {name}; see `ottla profile show` and `ottla profile use`"
        ),
        None if HAS_CONNECTED.get().is_some() => {}
        None if matches!(&failure, Failure::Client(error) if is_not_listening(error)) => notice!(
            "ottla: start a broker with `ottla serve`, or specify one with --brokers HOST:PORT"
        ),
        None => {}
    }
    exit
}

/// Explains the first noticeable wait for a quota, which would otherwise look like a hang.
fn note_throttling(broker: &str, time: Duration) {
    static NOTED: Once = Once::new();
    if time >= Duration::from_secs(1) {
        NOTED.call_once(|| {
            notice!(
                "ottla: a quota on broker {} slows this command down, now by {} s; see `ottla quota list`, or `ottla tenant describe`",
                shown(broker),
                time.as_secs()
            );
        });
    }
}

/// Returns whether no bootstrap broker accepted a connection.
fn is_not_listening(error: &ClientError) -> bool {
    match error {
        ClientError::NoBroker(errors) => errors.iter().all(is_not_listening),
        error => matches!(error, ClientError::Connect { .. }),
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
    let (key, value) = unconverted_config(text)?;
    let value = config_value::parse_value(&key, &value)?;
    Ok((key, value))
}

/// Like [`config`], but keeps the value's unit.
pub fn unconverted_config(text: &str) -> Result<(String, String), String> {
    let (key, value) = setting(lenient::unquoted(text))?;
    let value = lenient::unquoted(&value);
    let value = value
        .strip_prefix('[')
        .and_then(|inner| inner.strip_suffix(']'))
        .unwrap_or(value);
    let key = lenient::unquoted(&key);
    Ok((key.to_owned(), value.to_owned()))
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
