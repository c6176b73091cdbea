//! Scrapes the metrics from the local broker's admin port.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, header};
use ottla_config::{Config, HostPort};
use ottla_http_client::client::{HttpError, exchange};
use ottla_net::{Connection, Network as _, TokioNetwork};
use ottla_security::tls;
use tokio::time::timeout;

use crate::host::{LocalBroker, listening_on};

const BYTES_MAX: usize = 64 << 20;

pub(super) async fn metrics(broker: &LocalBroker, patience: Duration) -> Result<String, String> {
    let config = broker
        .config
        .as_ref()
        .map_err(|_| "the configuration is invalid")?;
    let own = broker
        .process
        .as_ref()
        .ok_or("no running broker was found for this data directory")?
        .id;
    let mut address = config
        .admin
        .listen
        .clone()
        .filter(|it| it.port != 0)
        .ok_or("admin.listen has no fixed port: set one, like 127.0.0.1:9644")?;
    // Never send the token to another process that is listening on the port.
    if let Some((id, name)) = listening_on(address.port, Some(own)).filter(|(id, _)| *id != own) {
        return Err(format!("{address} is in use by {name}, process {id}"));
    }
    address = crate::probe::reachable(address);

    let token = config
        .admin
        .token
        .as_ref()
        .map(|place| broker.secret(place))
        .transpose();
    let token = token.map_err(|why| format!("admin.token: {why}"))?;
    let asked = timeout(patience, Box::pin(request_metrics(config, &address, token))).await;
    let body = asked
        .unwrap_or_else(|_| Err("request timed out".into()))
        .map_err(|error| format!("{address}: {error}"))?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

async fn request_metrics(
    config: &Config,
    address: &HostPort,
    token: Option<String>,
) -> Result<Bytes, HttpError> {
    let mut request = Request::get("/metrics").header(header::HOST, address.to_string());
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    let request = request
        .header(header::CONNECTION, "close")
        .body(Full::default())?;
    exchange(connect(config, address).await?, request, BYTES_MAX).await
}

/// Connects to the admin port. A broker's certificate rarely covers the admin address, so with TLS
/// this first tries the host names that the certificate must cover.
async fn connect(config: &Config, address: &HostPort) -> Result<Connection, HttpError> {
    let open = async || TokioNetwork.connect(&address.to_string()).await;
    if !config.admin.tls {
        return Ok(open().await?);
    }
    let (trusted, listeners) = (
        tls::local_config(config, &config.admin.certificate, false)?,
        config.kafka.all_listeners(),
    );
    let of_clients = listeners
        .iter()
        .filter(|it| it.protocol.has_tls())
        .map(|it| it.advertised(0).host);
    let mut refusal = HttpError::from("no TLS server name to try");
    for name in of_clients.chain([config.cluster.tls_name.clone(), address.host.clone()]) {
        match tls::connect(
            Arc::clone(&trusted),
            tls::server_name(&name)?,
            open().await?,
        )
        .await
        {
            Ok(connection) => return Ok(connection),
            Err(error) => refusal = error.into(),
        }
    }
    Err(refusal)
}
