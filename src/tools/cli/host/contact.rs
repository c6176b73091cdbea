//! Connects to the cluster from a broker's host, using the command-line flags or, failing that, the
//! broker's configuration.

use std::time::Duration;

use ottla_cli_common::connect::{Connect, Failure};
use ottla_client::{Client, Credentials, Login};
use ottla_config::{ClientCertificates, Config, Listener, Mechanism};
use ottla_security::ADMIN;
use ottla_security::tls::local_config;

use super::broker::LocalBroker;

/// The reason why no client is connected.
pub(crate) enum NoContact {
    /// No connection was attempted, for the given reason.
    NotTried(&'static str),
    Failed(Failure),
}

impl std::fmt::Display for NoContact {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NotTried(why) => f.write_str(why),
            Self::Failed(failure) => failure.fmt(f),
        }
    }
}

/// Connects to the brokers given by the flags or the profile. If there are none, connects to the
/// local broker if it is running.
///
/// # Errors
/// Returns the outer error if the flags or the profile are invalid, and the inner error if no
/// broker could be reached.
pub(crate) async fn contact(
    broker: &LocalBroker,
    connect: &Connect,
) -> Result<Result<Client, NoContact>, Failure> {
    let profile = connect.login.profile().map_err(Failure::Usage)?;
    if !connect.brokers.is_empty() || profile.brokers.is_some() {
        return match connect.client_with_profile(&profile).await {
            Err(usage @ Failure::Usage(_)) => Err(usage),
            client => Ok(client.map_err(NoContact::Failed)),
        };
    }
    let given = connect
        .login
        .credentials(&profile, None)
        .map_err(Failure::Usage)?;
    Ok(connect_local(broker, given, connect).await)
}

async fn connect_local(
    broker: &LocalBroker,
    given: Credentials,
    connect: &Connect,
) -> Result<Client, NoContact> {
    let (Ok(config), Some(_)) = (&broker.config, &broker.process) else {
        return Err(NoContact::NotTried(
            "no running broker was found for this data directory; specify one with --brokers",
        ));
    };

    let password = || broker.secret(config.security.admin_password.as_ref()?).ok();
    let login = (given.login).or_else(|| admin_login(config, password()?, false));
    connect_to_listener(config, Credentials { login, ..given }, connect.timeout).await
}

/// Connects to the listener of `config` that suits the credentials, by default with the broker's CA.
pub(crate) async fn connect_to_listener(
    config: &Config,
    given: Credentials,
    timeout: Duration,
) -> Result<Client, NoContact> {
    let login = given.login;
    let mut listeners = config.kafka.all_listeners();
    listeners.retain(|listener| listener.advertised(listener.listen.port).port != 0);
    let rank = |it: &&Listener| {
        (
            it.protocol.has_sasl() != login.is_some(),
            it.authenticates() && login.is_none(),
        )
    };
    let listener = listeners.iter().min_by_key(rank);
    let listener = listener.ok_or(NoContact::NotTried(
        "the broker listens on an ephemeral port; specify it with --brokers",
    ))?;
    if listener.protocol.has_sasl() && login.is_none() {
        return Err(NoContact::NotTried(
            "the broker requires authentication: pass --user and --password-file, or --profile",
        ));
    }

    let tls = match given.tls {
        _ if !listener.protocol.has_tls() => None,
        Some(given) => Some(given),
        None => Some(
            local_config(
                config,
                &config.kafka.certificate_of(listener),
                listener.client_certificates == ClientCertificates::Required,
            )
            .map_err(|problem| {
                NoContact::Failed(Failure::Data {
                    what: "the broker's certificates".to_owned(),
                    problem,
                })
            })?,
        ),
    };
    let credentials = Credentials {
        tls,
        login: login.filter(|_| listener.protocol.has_sasl()),
    };
    let address = [listener.advertised(listener.listen.port).to_string()];
    Client::connect(&address, credentials, timeout)
        .await
        .map_err(|error| NoContact::Failed(error.into()))
}

/// Returns the credentials of the `admin` user. Prefers SCRAM, which does not reveal the password
/// to the server.
pub(crate) fn admin_login(config: &Config, secret: String, allows_plain: bool) -> Option<Login> {
    let is_scram = |it: &Mechanism| matches!(it, Mechanism::ScramSha256 | Mechanism::ScramSha512);
    let offered = || config.security.mechanisms.iter().copied();
    let plain = offered().find(|it| allows_plain && *it == Mechanism::Plain);
    let mechanism = offered().find(is_scram).or(plain)?;
    Some(Login {
        mechanism,
        user: ADMIN.to_owned(),
        secret,
        token_file: None,
    })
}
