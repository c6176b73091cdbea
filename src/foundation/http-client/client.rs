//! HTTP clients: reqwest for the URLs in the configuration, and a single request over an open
//! connection for probes.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Body;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use ottla_config::reloaded::FILE_BYTES_MAX;
use ottla_net::{Connection, tls_error};
use reqwest::redirect::{Action, Attempt, Policy};
use reqwest::{Client, RequestBuilder, Url};
use rustls::ClientConfig;

const REDIRECTS_MAX: usize = 5;

/// The error of a failed HTTP request. It includes no part of the request and only the status of
/// the response.
pub type HttpError = Box<dyn Error + Send + Sync>;

/// Whether requests follow redirects and use proxies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RoutingPolicy {
    /// Follows redirects, and uses `http_proxy`, `https_proxy` and `no_proxy`.
    Indirect,
    /// Does not follow redirects or use a proxy.
    Direct,
}

/// A URL and the HTTP client used to reach it.
pub struct Endpoint {
    url: Url,
    client: Client,
}

impl Endpoint {
    /// Creates a client for `url`, which is the value of the config key `key`. HTTPS connections
    /// use `tls`.
    pub fn open(
        key: &str,
        url: &str,
        tls: Arc<ClientConfig>,
        route: RoutingPolicy,
    ) -> Result<Self, String> {
        let url = Url::parse(url)
            .ok()
            .filter(Url::has_host)
            .ok_or_else(|| format!("{key}: not a valid URL"))?;
        let builder = Client::builder().tls_backend_preconfigured(Arc::unwrap_or_clone(tls));
        // Do not pool connections, because requests are minutes apart. Do not send a Referer
        // header, because the URL may contain a secret.
        let builder = builder
            .user_agent("ottla")
            .pool_max_idle_per_host(0)
            .referer(false);
        let builder = match route {
            // As in Java, loopback addresses bypass the proxy unless `no_proxy` is set explicitly.
            RoutingPolicy::Indirect
                if is_loopback(&url)
                    && ["no_proxy", "NO_PROXY"]
                        .iter()
                        .all(|it| std::env::var_os(it).is_none()) =>
            {
                builder.redirect(Policy::custom(follow)).no_proxy()
            }
            RoutingPolicy::Indirect => builder.redirect(Policy::custom(follow)),
            RoutingPolicy::Direct => builder.redirect(Policy::none()).no_proxy(),
        };
        Ok(Self {
            url,
            client: builder
                .build()
                .map_err(|error| format!("{key}: {}", describe(error)))?,
        })
    }

    /// Returns the URL's host. Log only the host, because the rest of the URL may contain a secret.
    pub fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default()
    }

    /// Returns whether the URL does not use HTTPS.
    pub fn is_plain(&self) -> bool {
        self.url.scheme() != "https"
    }

    /// Starts building a request to the URL with the given method and timeout.
    pub fn request(&self, method: Method, timeout: Duration) -> RequestBuilder {
        self.client
            .request(method, self.url.clone())
            .timeout(timeout)
    }

    /// Like [`Endpoint::request`], for the path that `segments` add to the URL.
    pub fn request_below(
        &self,
        method: Method,
        segments: &[&str],
        query: &[(&str, &str)],
        timeout: Duration,
    ) -> RequestBuilder {
        let mut url = self.url.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            path.pop_if_empty().extend(segments);
        }
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        self.client.request(method, url).timeout(timeout)
    }
}

/// Sends a request, and returns the status and body of any response.
pub async fn send_any(
    request: RequestBuilder,
    bytes_max: usize,
) -> Result<(u16, Bytes), HttpError> {
    let response = Response::from(request.send().await.map_err(describe)?);
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), bytes_max)
        .collect()
        .await;
    Ok((status, body.map_err(without_url)?.to_bytes()))
}

fn without_url(error: HttpError) -> HttpError {
    match error.downcast() {
        Ok(error) => describe(*error).into(),
        Err(other) => other,
    }
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse()
            .is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}

fn follow(attempt: Attempt<'_>) -> Action {
    let is_https = |url: &Url| url.scheme() == "https";
    if attempt.previous().iter().any(is_https) && !is_https(attempt.url()) {
        attempt.error("a redirect from HTTPS to HTTP is not followed")
    } else if attempt.previous().len() > REDIRECTS_MAX {
        attempt.error("too many redirects")
    } else {
        attempt.follow()
    }
}

/// Sends a request, and returns the body of a successful response.
pub async fn send(request: RequestBuilder) -> Result<Bytes, HttpError> {
    let response = request.send().await.map_err(describe)?;
    read_body(Response::from(response), FILE_BYTES_MAX)
        .await
        .map_err(without_url)
}

/// Returns a description of the error's root cause that does not include the URL.
fn describe(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return "the request timed out".to_owned();
    }
    let error = error.without_url();
    let mut cause: &(dyn Error + 'static) = &error;
    // `io::Error::source` skips the wrapped error, so use `get_ref` for I/O errors.
    while let Some(inner) = cause
        .downcast_ref::<std::io::Error>()
        .map_or(cause.source(), |it| Some(it.get_ref()?))
    {
        cause = inner;
    }
    cause
        .downcast_ref()
        .map_or_else(|| cause.to_string(), tls_error::explain)
}

/// Sends one request over `connection` and returns the body of a successful response. The request
/// must have `Connection: close`.
pub async fn exchange(
    connection: Connection,
    request: Request<Full<Bytes>>,
    bytes_max: usize,
) -> Result<Bytes, HttpError> {
    let both = TokioIo::new(tokio::io::join(connection.reader, connection.writer));
    let (mut sender, driver) = hyper::client::conn::http1::handshake(both).await?;
    let response = sender.send_request(request);
    tokio::join!(
        async { read_body(response.await?, bytes_max).await },
        driver
    )
    .0
}

async fn read_body(
    response: Response<impl Body<Error: Into<HttpError>>>,
    bytes_max: usize,
) -> Result<Bytes, HttpError> {
    if !response.status().is_success() {
        return Err(format!("the server returned {}", response.status()).into());
    }
    Ok(Limited::new(response.into_body(), bytes_max)
        .collect()
        .await?
        .to_bytes())
}
