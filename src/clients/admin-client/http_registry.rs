//! Reaches another schema registry, such as Confluent's, over HTTP.

use std::error::Error;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_config::lenient;
use ottla_net::{BoxFuture, tls_error};
use ottla_security::tls::client_config;
use reqwest::Method;
pub use reqwest::Url;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::redirect::Policy;

use crate::registry::{Registry, RegistryError};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const RESPONSE_BYTES_MAX: usize = 256 << 20;
const TOO_LARGE: u32 = 413;
const UNAVAILABLE: u32 = 503;

/// Parses the URL of a registry, which may have a path.
pub fn url(text: &str) -> Result<Url, String> {
    let is_usable = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.query().is_none()
            && url.fragment().is_none()
    };
    let parsed = Url::parse(lenient::unquoted(text)).ok().filter(is_usable);
    let parsed = parsed.filter(|url| !url.host_str().unwrap_or_default().contains(','));
    parsed.ok_or_else(|| "expected one URL, like http://registry:8081".to_owned())
}

/// A schema registry, in the properties of Confluent's clients.
#[derive(Clone)]
pub struct RegistryProfile {
    /// `schema.registry.url`.
    pub url: String,
    /// `basic.auth.user.info`, which is `USER:PASSWORD`.
    pub user_info: Option<String>,
    /// `bearer.auth.token`.
    pub token: Option<String>,
    /// `schema.registry.ssl.truststore.location`, a PEM file.
    pub ca: Option<PathBuf>,
    /// `schema.registry.ssl.keystore.location`, a PEM file with a certificate and its key.
    pub keystore: Option<PathBuf>,
}

/// The credentials for a registry.
pub enum Authorization {
    /// No credentials.
    None,
    /// A user and a password.
    Basic(String, String),
    /// A bearer token.
    Bearer(String),
}

/// A schema registry that is reached over HTTP.
pub struct HttpRegistry {
    client: reqwest::Client,
    url: Url,
    authorization: Authorization,
    is_from_profile: bool,
    /// The environment variable that selects a proxy for the URL's scheme.
    proxy_variable: Option<&'static str>,
}

impl HttpRegistry {
    /// Opens the registry that a profile names. Performs blocking I/O.
    pub fn of_profile(profile: &RegistryProfile, timeout: Duration) -> Result<Self, String> {
        let first = profile.url.split(',').next().unwrap_or_default();
        let url = url(first).map_err(|why| format!("schema.registry.url: {why}"))?;
        let authorization = match (&profile.user_info, &profile.token) {
            (Some(info), _) => {
                let (user, password) = info
                    .split_once(':')
                    .ok_or("basic.auth.user.info must be USER:PASSWORD")?;
                Authorization::Basic(user.to_owned(), password.to_owned())
            }
            (None, token) => token
                .clone()
                .map_or(Authorization::None, Authorization::Bearer),
        };
        let own = profile.keystore.as_deref().map(|it| (it, it));
        let registry = Self::new(&url, authorization, profile.ca.as_deref(), own, timeout)?;
        Ok(Self {
            is_from_profile: true,
            ..registry
        })
    }

    /// Opens the registry at `url`. `own` is a client certificate and its key. Performs blocking I/O.
    pub fn new(
        url: &Url,
        authorization: Authorization,
        ca: Option<&Path>,
        own: Option<(&Path, &Path)>,
        timeout: Duration,
    ) -> Result<Self, String> {
        let tls = client_config(ca, own)?;
        // A redirect could send the request to a host that the user did not name.
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(Arc::unwrap_or_clone(tls))
            .user_agent("ottla")
            .redirect(Policy::none())
            .connect_timeout(timeout)
            .read_timeout(timeout);
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        let builder = if is_loopback {
            builder.no_proxy()
        } else {
            builder
        };
        Ok(HttpRegistry {
            client: builder.build().map_err(root_cause)?,
            url: url.clone(),
            is_from_profile: false,
            authorization,
            proxy_variable: proxy_variable(url).filter(|_| !is_loopback),
        })
    }
}

fn proxy_variable(url: &Url) -> Option<&'static str> {
    let names = match url.scheme() {
        "https" => ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"],
        _ => ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"],
    };
    names
        .into_iter()
        .find(|name| std::env::var_os(name).is_some_and(|it| !it.is_empty()))
}

impl HttpRegistry {
    /// Explains status 401 with the source of the credentials.
    fn rejection(&self) -> &'static str {
        match self.authorization {
            _ if self.is_from_profile => {
                "needs a valid basic.auth.user.info or bearer.auth.token in the profile"
            }
            Authorization::Basic(..) => {
                "rejected the credentials from --registry-user and --registry-password-file"
            }
            Authorization::Bearer(_) => "rejected the credentials from --registry-token-file",
            Authorization::None if !self.url.username().is_empty() => {
                "rejected the credentials in its URL"
            }
            Authorization::None => {
                "needs credentials: pass --registry-user and --registry-password-file, or \
                 --registry-token-file. Profiles and OTTLA_PASSWORD apply only to brokers"
            }
        }
    }

    /// Names the registry without the rest of its URL, which may contain a password.
    fn error(&self, code: u32, what: &str) -> RegistryError {
        let origin = self.url.origin().ascii_serialization();
        let proxy = self
            .proxy_variable
            .map(|name| format!(" ({name} is set)"))
            .unwrap_or_default();
        RegistryError::new(
            code,
            format!("the schema registry at {origin} {what}{proxy}"),
        )
    }

    async fn exchange(
        &self,
        method: &str,
        target: &str,
        body: Bytes,
    ) -> Result<(u16, Bytes), RegistryError> {
        let method = Method::from_bytes(method.as_bytes()).expect("the method is a constant");
        let url = format!("{}{target}", self.url.as_str().trim_end_matches('/'));
        let mut request = self
            .client
            .request(method, url)
            .header(ACCEPT, format!("{MEDIA_TYPE}, application/json"));
        // Without this header, Confluent's registry may leave out newer fields such as the GUID.
        request = request.header("Confluent-Accept-Unknown-Properties", "true");
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, MEDIA_TYPE).body(body);
        }
        let request = match &self.authorization {
            Authorization::None => request,
            Authorization::Basic(user, password) => request.basic_auth(user, Some(password)),
            Authorization::Bearer(token) => request.bearer_auth(token),
        };

        let unreachable = |error| {
            self.error(
                UNAVAILABLE,
                &format!("is unreachable: {}", root_cause(error)),
            )
        };
        let mut response = request.send().await.map_err(unreachable)?;
        let status = response.status().as_u16();
        let problem = match status {
            300..=399 => Some("returned a redirect: pass the URL that it redirects to"),
            401 => Some(self.rejection()),
            _ => None,
        };
        if let Some(problem) = problem {
            return Err(self.error(status.into(), problem));
        }
        let mut body = BytesMut::new();
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(self.error(
                    TOO_LARGE,
                    &format!("returned more than {RESPONSE_BYTES_MAX} bytes"),
                ));
            }
            body.extend_from_slice(&chunk);
        }
        Ok((status, body.freeze()))
    }
}

impl Registry for HttpRegistry {
    fn send<'a>(
        &'a mut self,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<(u16, Bytes), RegistryError>> {
        Box::pin(self.exchange(method, target, body))
    }
}

fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &(dyn Error + 'static) = &error;
    // `io::Error::source` skips the error that it wraps.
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
