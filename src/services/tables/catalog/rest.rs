//! The client of an external Iceberg REST catalog.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::CONTENT_TYPE;
use ottla_base::printable::shown;
use ottla_config::reloaded::{self, Reloaded};
use ottla_config::{Secret, Tables};
use ottla_http_client::client::{Endpoint, RoutingPolicy, send_any};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::loaded::Loaded;
use crate::error::{Error, Result};
use crate::iceberg::metadata::{MAIN, Metadata, Update};
use crate::progress::Progress;

const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The token and the catalog's configuration are read again after this long.
const SESSION_TIME_MAX: Duration = Duration::from_secs(600);
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;

#[derive(Clone)]
struct Session {
    token: Option<String>,
    /// The path of the warehouse, after `v1`.
    prefix: Vec<String>,
    ends: Instant,
}

pub(crate) struct RestCatalog {
    endpoint: Endpoint,
    oauth: Option<Endpoint>,
    token: Option<Reloaded<String>>,
    credential: Option<Reloaded<String>>,
    tables: Tables,
    session: Mutex<Option<Session>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct TableResponse {
    metadata: Box<RawValue>,
    metadata_location: String,
}

/// A status and a body.
struct Response(u16, Bytes);

impl Response {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.1).unwrap_or_default()
    }

    fn success(self, doing: &str) -> Result<Self> {
        if (200..300).contains(&self.0) {
            return Ok(self);
        }
        let body = self.json();
        let why = [
            &body["error"]["message"],
            &body["error_description"],
            &body["error"],
        ];
        let why = why
            .into_iter()
            .find_map(Value::as_str)
            .unwrap_or("it gave no reason");
        let why = shown(&why[..why.floor_char_boundary(500)]);
        Err(Error::failed(format!(
            "cannot {doing}: the catalog returned status {}: {why}",
            self.0
        )))
    }

    /// Returns `None` for the status `except`.
    fn table(self, doing: &str, except: u16) -> Result<Option<Loaded>> {
        if self.0 == except {
            return Ok(None);
        }
        let table = serde_json::from_slice::<TableResponse>(&self.success(doing)?.1);
        let table = table
            .map_err(|why| Error::failed(format!("cannot {doing}: invalid response: {why}")))?;
        Loaded::parse(
            table.metadata.get().to_owned().into(),
            table.metadata_location,
            0,
        )
        .map(Some)
    }
}

fn unreachable(endpoint: &Endpoint, why: impl std::fmt::Display) -> Error {
    Error::failed(format!(
        "cannot reach the catalog at {}: {why}",
        endpoint.host()
    ))
}

impl RestCatalog {
    /// Returns `None` if no catalog is configured. Reads files, but does not contact the catalog.
    pub(crate) fn open(tables: &Tables) -> Result<Option<Self>, String> {
        let Some(url) = &tables.catalog_url else {
            return Ok(None);
        };
        let tls = ottla_security::tls::client_config(tables.catalog_ca.as_deref(), None);
        let tls = tls.map_err(|why| format!("tables.catalog_ca: {why}"))?;
        let open =
            |key, url: &String| Endpoint::open(key, url, tls.clone(), RoutingPolicy::Indirect);
        let secret = |key, place: &Option<Secret>| {
            place
                .as_ref()
                .map(|it| reloaded::secret(key, it, str::to_owned))
                .transpose()
        };
        Ok(Some(Self {
            endpoint: open("tables.catalog_url", url)?,
            oauth: (tables
                .catalog_oauth_url
                .as_ref()
                .map(|it| open("tables.catalog_oauth_url", it)))
            .transpose()?,
            token: secret("tables.catalog_token", &tables.catalog_token)?,
            credential: secret("tables.catalog_credential", &tables.catalog_credential)?,
            tables: tables.clone(),
            session: Mutex::default(),
        }))
    }

    /// Returns a bearer token, and how long it may be used.
    async fn log_in(&self) -> Result<(Option<String>, Duration)> {
        let current = |secret: &Option<Reloaded<String>>| {
            secret
                .as_ref()
                .map(|it| (it.reload(), it.get().to_string()).1)
        };
        let Some(credential) = current(&self.credential) else {
            return Ok((current(&self.token), SESSION_TIME_MAX));
        };
        let (id, secret) = credential.split_once(':').unwrap_or(("", &credential));
        let fields = [
            ("grant_type", "client_credentials"),
            ("client_id", id),
            ("client_secret", secret),
            ("scope", &self.tables.catalog_scope),
        ];
        let fields = fields.into_iter().filter(|it| !it.1.is_empty());
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(fields)
            .finish();
        let (endpoint, request) = match &self.oauth {
            Some(oauth) => (oauth, oauth.request(Method::POST, TIMEOUT)),
            None => (
                &self.endpoint,
                self.endpoint
                    .request_below(Method::POST, &["v1", "oauth", "tokens"], &[], TIMEOUT),
            ),
        };
        let request = request
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form);
        let (status, body) = send_any(request, RESPONSE_BYTES_MAX)
            .await
            .map_err(|why| unreachable(endpoint, why))?;
        let body = Response(status, body)
            .success("get a token with tables.catalog_credential")?
            .json();
        let token = body["access_token"]
            .as_str()
            .ok_or_else(|| Error::failed("the OAuth response has no access_token"))?;
        let lifetime = body["expires_in"]
            .as_u64()
            .map_or(SESSION_TIME_MAX, |it| Duration::from_secs(it) / 2);
        Ok((Some(token.to_owned()), lifetime.min(SESSION_TIME_MAX)))
    }

    async fn session(&self) -> Result<Session> {
        let mut current = self.session.lock().await;
        if let Some(session) = current.as_ref().filter(|it| Instant::now() < it.ends) {
            return Ok(session.clone());
        }
        let (token, lifetime) = self.log_in().await?;
        let mut session = Session {
            token,
            prefix: Vec::new(),
            ends: Instant::now() + lifetime,
        };
        let query = Vec::from_iter(
            self.tables
                .catalog_warehouse
                .as_deref()
                .map(|it| ("warehouse", it)),
        );
        let config = self
            .send(&session, Method::GET, &["config"], &query, None)
            .await?;
        let config = config.success("read its configuration")?.json();
        let prefix = ["overrides", "defaults"]
            .iter()
            .find_map(|it| config[it]["prefix"].as_str());
        let decode = |it| {
            percent_encoding::percent_decode_str(it)
                .decode_utf8_lossy()
                .into_owned()
        };
        session.prefix = prefix
            .unwrap_or_default()
            .split('/')
            .filter(|it| !it.is_empty())
            .map(decode)
            .collect();
        Ok(current.insert(session).clone())
    }

    async fn send(
        &self,
        session: &Session,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Response> {
        let prefix = session.prefix.iter().map(String::as_str);
        let path = Vec::from_iter(["v1"].into_iter().chain(prefix).chain(path.iter().copied()));
        let mut request = self.endpoint.request_below(method, &path, query, TIMEOUT);
        if let Some(token) = &session.token {
            request = request.bearer_auth(token);
        }
        if let Some(body) = body {
            request = request
                .header(CONTENT_TYPE, "application/json")
                .body(body.to_string());
        }
        let (status, body) = send_any(request, RESPONSE_BYTES_MAX)
            .await
            .map_err(|why| unreachable(&self.endpoint, why))?;
        Ok(Response(status, body))
    }

    /// Sends a request, and logs in again if the token has expired.
    async fn call(
        &self,
        method: Method,
        path: &[String],
        body: Option<&Value>,
    ) -> Result<Response> {
        let path = &Vec::from_iter(path.iter().map(String::as_str));
        let response = self
            .send(&self.session().await?, method.clone(), path, &[], body)
            .await?;
        if !matches!(response.0, 401 | 419) {
            return Ok(response);
        }
        *self.session.lock().await = None;
        self.send(&self.session().await?, method, path, &[], body)
            .await
    }

    fn path(&self, table: &str) -> [String; 4] {
        // Each tenant has a namespace of its own, such as `kafka_acme_5f3a9c21`.
        let (tenant, table) = ottla_base::namespace::split(table);
        let suffix = tenant.trim_end_matches('/').replace(['@', '.', '-'], "_");
        [
            "namespaces",
            &format!("{}{suffix}", self.tables.namespace),
            "tables",
            table,
        ]
        .map(str::to_owned)
    }

    pub(super) async fn load(&self, table: &str) -> Result<Option<Loaded>> {
        let response = self.call(Method::GET, &self.path(table), None).await?;
        // A proxy or a wrong URL may return 404 too, which is no evidence that the table is gone.
        let is_missing = response.json()["error"].is_object();
        response.table("load the table", if is_missing { NOT_FOUND } else { 0 })
    }

    pub(super) async fn create(&self, table: &str, metadata: &Metadata) -> Result<Option<Loaded>> {
        let path = self.path(table);
        if self.call(Method::GET, &path[..2], None).await?.0 == NOT_FOUND {
            let namespace = json!({"namespace": [path[1]], "properties": {}});
            let response = self
                .call(Method::POST, &path[..1], Some(&namespace))
                .await?;
            if response.0 != CONFLICT {
                response.success("create the namespace")?;
            }
        }
        let mut request = json!({
            "name": path[3], "location": metadata.location, "schema": metadata.schema(),
            "partition-spec": Progress::read(metadata)?.spec(metadata)?, "properties": metadata.properties,
        });
        request["properties"]["format-version"] = "2".into();
        let response = self.call(Method::POST, &path[..3], Some(&request)).await?;
        response.table("create the table", CONFLICT)
    }

    pub(super) async fn update(
        &self,
        table: &str,
        base: &Metadata,
        updates: &[Update],
    ) -> Result<Option<Loaded>> {
        let requirements = json!([
            {"type": "assert-table-uuid", "uuid": base.table_uuid},
            {"type": "assert-ref-snapshot-id", "ref": MAIN, "snapshot-id": base.current().map(|it| it.snapshot_id)},
            {"type": "assert-current-schema-id", "current-schema-id": base.current_schema_id},
            {"type": "assert-last-assigned-field-id", "last-assigned-field-id": base.last_column_id},
        ]);
        let request = json!({"requirements": requirements, "updates": updates});
        let response = self
            .call(Method::POST, &self.path(table), Some(&request))
            .await?;
        response.table("commit", CONFLICT)
    }

    pub(super) async fn remove(&self, table: &str) -> Result<()> {
        match self.call(Method::DELETE, &self.path(table), None).await? {
            Response(NOT_FOUND, _) => Ok(()),
            response => response.success("drop the table").map(drop),
        }
    }
}
