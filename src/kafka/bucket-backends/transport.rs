//! The HTTP client for the store and its token services.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use ottla_config::Storage;
use ottla_net::BoxFuture;
use reqwest::Url;
use reqwest::redirect::Policy;
use rustls::ClientConfig;

use crate::upload::add_extra_headers;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// S3 closes a connection that has been idle for 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 16;

/// Creates clients with the broker's TLS stack. They have no request timeout, because
/// [`ottla_bucket::Bucket`] has one that depends on the size.
#[derive(Debug)]
pub(crate) struct Connector {
    tls: Arc<ClientConfig>,
    is_loopback: bool,
}

impl Connector {
    pub(crate) fn new(storage: &Storage) -> Result<Self, String> {
        let tls = ottla_security::tls::client_config(storage.ca.as_deref(), None)
            .map_err(|why| format!("storage.ca: {why}"))?;
        let endpoint = storage.endpoint.as_deref().map(Url::parse).transpose();
        let endpoint = endpoint.map_err(|error| format!("storage.endpoint: {error}"))?;
        let host = endpoint.as_ref().and_then(Url::host_str);
        let host = host.unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        Ok(Self { tls, is_loopback })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let allows_http = allows_http.as_deref() == Some("true");
        // A redirect could lead to any address, including the metadata service's.
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(ClientConfig::clone(&self.tls))
            .redirect(Policy::none())
            .https_only(!allows_http)
            .http1_only()
            .user_agent("ottla")
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
        // Plain HTTP is for local servers and metadata services, which a proxy must not see.
        if allows_http || self.is_loopback {
            builder = builder.no_proxy();
        }
        let client = builder
            .build()
            .map_err(|error| object_store::Error::Generic {
                store: "HTTP",
                source: Box::new(error),
            })?;
        Ok(HttpClient::new(Transport(client)))
    }
}

/// Sends requests, with the upload headers that the library cannot add.
#[derive(Debug)]
struct Transport(reqwest::Client);

impl HttpService for Transport {
    // This is the signature that `async_trait` generates.
    fn call<'a, 'future>(
        &'a self,
        mut request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            let added = add_extra_headers(&mut request).await;
            added.map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
            HttpService::call(&self.0, request).await
        })
    }
}
