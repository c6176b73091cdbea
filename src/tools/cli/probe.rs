//! `ottla probe`: a health check for container images that have no shell or HTTP client.

use std::path::PathBuf;
use std::time::Duration;

use http_body_util::Full;
use hyper::{Request, header};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_config::HostPort;
use ottla_http_client::client;
use ottla_net::{Connection, Network, TokioNetwork};
use ottla_security::tls;

use crate::config::{environment, load};

const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// The response size limit. `/readyz` responds with a single sentence.
const RESPONSE_BYTES_MAX: usize = 4096;

/// Check whether the local broker is ready.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Reads the admin address from the configuration file and the environment, as \
                  `ottla serve` does, and requests /readyz. Exits with 0 if the broker is ready, \
                  1 if it is not, and 3 if it does not respond.\n\nExample:\n  ottla probe \
                  --config /etc/ottla/ottla.toml"
)]
pub struct Args {
    /// The broker's configuration file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

/// Runs `ottla probe`.
pub fn run(args: &Args) -> Exit {
    match probe(args) {
        Ok(()) => Exit::Done,
        Err((exit, why)) => {
            notice!("{why}");
            exit
        }
    }
}

fn probe(args: &Args) -> Result<(), (Exit, String)> {
    let config = load(args.config.as_deref(), environment(), Vec::new())
        .map_err(|error| (Exit::Usage, error.to_string()))?;
    let Some(mut address) = config.admin.listen.filter(|listen| listen.port != 0) else {
        return Err((
            Exit::Usage,
            "ottla: admin.listen has no fixed port: set one, like 127.0.0.1:9644".into(),
        ));
    };
    address = reachable(address);

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime =
        runtime.map_err(|error| (Exit::Failed, format!("ottla: start the runtime: {error}")))?;
    let asked = Box::pin(check_ready(&address, config.admin.tls));
    let answer = runtime.block_on(async { tokio::time::timeout(PROBE_TIMEOUT, asked).await });
    // Do not wait for a hung DNS lookup.
    runtime.shutdown_background();

    let silent = |_| {
        Err((
            Exit::Unreachable,
            format!("no response in {} seconds", PROBE_TIMEOUT.as_secs()),
        ))
    };
    answer
        .unwrap_or_else(silent)
        .map_err(|(exit, why)| (exit, format!("ottla: not ready at {address}: {why}")))
}

async fn check_ready(address: &HostPort, has_tls: bool) -> Result<(), (Exit, String)> {
    let connected = TokioNetwork.connect(&address.to_string()).await;
    let closed = |error| {
        (
            Exit::Unreachable,
            format!("{error}; a broker opens its admin port when it is ready"),
        )
    };
    exchange(connected.map_err(closed)?, address, has_tls)
        .await
        .map_err(|error| (Exit::Failed, error.to_string()))
}

async fn exchange(
    mut connection: Connection,
    address: &HostPort,
    has_tls: bool,
) -> Result<(), client::HttpError> {
    if has_tls {
        // Skip verification: a broker's certificate rarely includes the loopback address.
        connection = tls::connect(
            tls::unverified_config()?,
            tls::server_name(&address.host)?,
            connection,
        )
        .await?;
    }
    let request = Request::get("/readyz")
        .header(header::HOST, address.to_string())
        .header(header::CONNECTION, "close");
    client::exchange(
        connection,
        request.body(Full::default())?,
        RESPONSE_BYTES_MAX,
    )
    .await
    .map(drop)
}

/// Replaces a wildcard host with the loopback address.
pub(crate) fn reachable(address: HostPort) -> HostPort {
    match (address.is_unspecified(), address.host.contains(':')) {
        (false, _) => address,
        (true, true) => HostPort::new("::1", address.port),
        (true, false) => HostPort::new("127.0.0.1", address.port),
    }
}
