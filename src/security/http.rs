//! Requests to a URL of the configuration, over HTTP or HTTPS. Each has a connection of its own.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::http::request::Builder;
use hyper::{Request, Response, Uri, header};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::time::timeout;

use super::reloaded::FILE_BYTES_MAX;
use super::tls;
use crate::net::{Connection, Network};

/// Why a request has failed. It holds nothing of the request, and nothing of the answer but its status.
pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// A URL, and the way there.
pub(super) struct Endpoint {
    url: Uri,
    tls: Option<Arc<ClientConfig>>,
    network: Arc<dyn Network>,
}

impl Endpoint {
    /// `key` is that of the configuration. HTTPS trusts the system's authorities. Blocks.
    pub(super) fn open(key: &str, url: &str, network: &Arc<dyn Network>) -> Result<Self, String> {
        let url = url.parse::<Uri>().ok().filter(|url| url.host().is_some());
        let url = url.ok_or_else(|| format!("{key}: it is no URL"))?;
        let tls = (url.scheme_str() == Some("https")).then(|| tls::client_config(None, None)).transpose()?;
        Ok(Self { url, tls, network: Arc::clone(network) })
    }

    /// All that a log may tell of the URL: the rest may hold a secret.
    pub(super) fn host(&self) -> &str {
        self.url.host().unwrap_or_default()
    }

    pub(super) const fn is_plain(&self) -> bool {
        self.tls.is_none()
    }

    /// Sends a request with the method and headers of `head`. Returns the body of an answer that tells of success.
    pub(super) async fn ask(&self, head: Builder, body: Bytes, patience: Duration) -> Result<Bytes, Failure> {
        timeout(patience, Box::pin(self.exchange(head, body))).await.unwrap_or_else(|_| Err("no answer".into()))
    }

    async fn exchange(&self, head: Builder, body: Bytes) -> Result<Bytes, Failure> {
        let (host, port) = (self.host(), self.url.port_u16());
        let address = format!("{host}:{}", port.unwrap_or(if self.is_plain() { 80 } else { 443 }));
        let request = head
            .uri(self.url.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, if port.is_some() { address.as_str() } else { host })
            .header(header::USER_AGENT, "ottla")
            .header(header::CONNECTION, "close")
            .body(Full::new(body))?;
        let mut connection = self.network.connect(&address).await?;
        if let Some(config) = &self.tls {
            let name = tls::server_name(host.trim_matches(['[', ']']))?;
            connection = tls::connect(Arc::clone(config), name, connection).await?;
        }
        exchange(connection, request, FILE_BYTES_MAX).await
    }
}

/// Sends a request that asks to close the connection. Returns the body of an answer that tells of success.
pub(crate) async fn exchange(
    connection: Connection,
    request: Request<Full<Bytes>>,
    bytes_max: usize,
) -> Result<Bytes, Failure> {
    let both = TokioIo::new(tokio::io::join(connection.reader, connection.writer));
    let (mut sender, driver) = hyper::client::conn::http1::handshake(both).await?;
    tokio::join!(read_body(sender.send_request(request), bytes_max), driver).0
}

async fn read_body(
    response: impl Future<Output = hyper::Result<Response<Incoming>>>,
    bytes_max: usize,
) -> Result<Bytes, Failure> {
    let response = response.await?;
    if !response.status().is_success() {
        return Err(format!("the answer is {}", response.status()).into());
    }
    Ok(Limited::new(response.into_body(), bytes_max).collect().await?.to_bytes())
}
