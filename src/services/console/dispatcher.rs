//! Dispatches console requests: validates each request, finds its session, runs its page handler
//! with a Kafka client, and builds the response.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::Markup;
use ottla_admin_client::AdminError;
use ottla_admin_port::{PeerAddress, SMALL_BODY_BYTES, announced_bytes};
use ottla_client::ClientError;
use tokio::time::timeout;

use crate::auth::LoginHandler;
use crate::page_request::{PageRequest, PageResponse, PageResult, link};
use crate::path_prefix::PathPrefix;
use crate::routes::Route;
use crate::sessions::{Session, Sessions, secret};
use crate::{auth, layout, routes};
use ottla_http_server::guard::{self, Access};
use ottla_http_server::site::Site;

/// The broker request timeout for changes.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeouts for a whole HTTP request and for receiving its form body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
const FORM_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum form size. It fits a 1 MiB record even if every byte is percent-encoded.
const FORM_BYTES_MAX: usize = 4 << 20;
const FIELDS_MAX: usize = 64;
const NOTICES_MAX: usize = 64;

/// The security headers of every response. Pages cannot load external resources, run foreign
/// scripts, or be embedded in a frame.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src \
         'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) struct Dispatcher {
    site: Rc<Site>,
    sessions: Sessions,
    /// The shared session of anonymous users on this machine. It is separate from `remote`, the
    /// session of all other anonymous users, so that they cannot learn its CSRF token.
    local: Rc<Session>,
    remote: Rc<Session>,
    sign_in: LoginHandler,
    /// The confirmation messages of recent changes, keyed by the id in the redirect URL. They are
    /// kept on the server so that a crafted link cannot put text on a page.
    notices: RefCell<VecDeque<(String, String)>>,
}

impl Dispatcher {
    pub(super) fn new(site: Site) -> Self {
        let (sessions, sign_in) = (Sessions::default(), LoginHandler::default());
        let (local, remote) = (Session::new(None), Session::new(None));
        Self {
            site: Rc::new(site),
            sessions,
            local,
            remote,
            sign_in,
            notices: RefCell::default(),
        }
    }

    pub(super) fn sweep(&self) {
        self.sessions.sweep();
        self.local.sweep();
        self.remote.sweep();
    }

    pub(super) async fn handle_request(&self, request: Request) -> Response {
        let late = || {
            (
                StatusCode::GATEWAY_TIMEOUT,
                "The brokers did not respond in time.\n",
            )
                .into_response()
        };
        let mut response = timeout(REQUEST_TIMEOUT, self.check(request))
            .await
            .unwrap_or_else(|_| late());
        for (name, value) in HEADERS {
            response
                .headers_mut()
                .insert(name, HeaderValue::from_static(value));
        }
        response
    }

    async fn check(&self, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let access = match guard::admit(&self.site, &head.headers) {
            Ok(access) => access,
            Err(why) => return (StatusCode::FORBIDDEN, why + "\n").into_response(),
        };
        let prefix = match PathPrefix::from_headers(&head.headers) {
            Ok(prefix) => prefix,
            Err(why) => return (StatusCode::BAD_REQUEST, why).into_response(),
        };
        let is_change = match head.method {
            Method::GET | Method::HEAD => false,
            Method::POST => true,
            _ => {
                return (
                    StatusCode::METHOD_NOT_ALLOWED,
                    [(header::ALLOW, "GET, HEAD, POST")],
                )
                    .into_response();
            }
        };
        if let Some((kind, text)) = layout::asset(head.uri.path()).filter(|_| !is_change) {
            return ([(header::CONTENT_TYPE, kind)], text).into_response();
        }

        let anonymous_session = Rc::clone(if access == Access::Full {
            &self.local
        } else {
            &self.remote
        });
        let (session, access) = self
            .session(&head.headers)
            .map_or((anonymous_session, access), |it| (it, Access::Full));
        let (site, path) = (Rc::clone(&self.site), head.uri.path().to_owned());
        let has_tls = site.has_tls
            || head
                .headers
                .get(header::ORIGIN)
                .is_some_and(|it| it.as_bytes().starts_with(b"https:"));
        let mut visit = PageRequest {
            site,
            session,
            access,
            has_tls,
            prefix,
            path,
            fields: Vec::new(),
        };
        if !is_change {
            visit.fields = fields(head.uri.query().unwrap_or_default().as_bytes());
            return self.route(&visit, false).await;
        }

        if !guard::is_own_origin(&self.site, &head.headers) {
            return layout::problem(
                &visit,
                StatusCode::FORBIDDEN,
                "Nothing was changed: the form comes from another site.",
            );
        }
        let Some(form) = form(body, access).await else {
            let why = "Nothing was changed: the form is too large or did not arrive in time.";
            return layout::problem(&visit, StatusCode::PAYLOAD_TOO_LARGE, why);
        };
        visit.fields = fields(&form);
        if !visit.session.has_token(visit.field("token")) {
            let why = "Nothing was changed: the page was loaded before a restart or sign-in. \
                       Reload the page.";
            return layout::problem(&visit, StatusCode::FORBIDDEN, why);
        }

        if visit.path == "/sign-in" {
            let address = head
                .extensions
                .get::<ConnectInfo<PeerAddress>>()
                .map(|it| it.0)
                .unwrap_or_default();
            let presence = head.extensions.get().cloned();
            return self
                .sign_in
                .attempt(&visit, (address, presence), &self.sessions)
                .await;
        }
        self.route(&visit, true).await
    }

    fn session(&self, headers: &HeaderMap) -> Option<Rc<Session>> {
        let name = auth::cookie_name(&self.site);
        let lines = headers
            .get_all(header::COOKIE)
            .into_iter()
            .filter_map(|line| line.to_str().ok());
        let cookies = lines
            .flat_map(|line| line.split(';'))
            .filter_map(|cookie| cookie.trim().split_once('='));
        cookies
            .filter(|(known, _)| *known == name)
            .find_map(|(_, cookie)| self.sessions.find(cookie))
    }

    async fn route(&self, visit: &PageRequest, is_change: bool) -> Response {
        match (visit.path.as_str(), is_change) {
            ("/sign-in", false) => return auth::login_page(visit, StatusCode::OK),
            ("/sign-out", true) => return auth::logout(visit, &self.sessions),
            _ => {}
        }

        let Some(route) = routes::find(&visit.path, is_change) else {
            let why = match visit.prefix.is_start_of(&visit.path) {
                true => "There is no such page. The proxy must remove its prefix from the path.",
                false => "There is no such page.",
            };
            return layout::problem(visit, StatusCode::NOT_FOUND, why);
        };
        if visit.access < route.needs {
            return match is_change {
                true => layout::problem(
                    visit,
                    StatusCode::FORBIDDEN,
                    "Nothing was changed: sign in first.",
                ),
                false => auth::login_page(visit, StatusCode::FORBIDDEN),
            };
        }

        let outcome = if is_change {
            self.run_change(visit, route).await
        } else {
            visit
                .with_client(async |client| route.run(visit, client).await)
                .await
        };
        match outcome {
            Ok(answer) => self.respond(visit, answer),
            Err(failure) => self.fail(visit, &failure),
        }
    }

    /// Runs a change handler with a new client. Changes are never retried, so they cannot risk a
    /// stale connection.
    async fn run_change(&self, visit: &PageRequest, route: &Route) -> PageResult {
        let mut client = self
            .site
            .connect(visit.session.login.as_ref(), CHANGE_TIMEOUT)
            .await?;
        route.run(visit, &mut client).await
    }

    fn respond(&self, visit: &PageRequest, answer: PageResponse) -> Response {
        let mut notices = self.notices.borrow_mut();
        match answer {
            PageResponse::Page {
                title,
                actions,
                body,
            } => {
                let notice = notices
                    .iter()
                    .find(|(id, _)| id == visit.field("done"))
                    .map(|(_, notice)| notice.as_str());
                layout::page(visit, StatusCode::OK, &title, notice, &actions, &body)
            }
            PageResponse::Rejected {
                title,
                actions,
                body,
            } => layout::page(
                visit,
                StatusCode::BAD_REQUEST,
                &title,
                None,
                &actions,
                &body,
            ),
            // An error status keeps a program that posts the form from assuming success.
            PageResponse::Unconfirmed(body) => layout::page(
                visit,
                StatusCode::PRECONDITION_REQUIRED,
                "Confirm the change",
                None,
                &Markup::default(),
                &body,
            ),
            PageResponse::Done { notice, next } => {
                let id = secret();
                let next = if next.contains('?') {
                    format!("{next}&done={id}")
                } else {
                    link(&next, &[("done", &id)])
                };
                notices.push_front((id, notice));
                notices.truncate(NOTICES_MAX);
                visit.prefix.redirect(&next).into_response()
            }
            PageResponse::File { name, bytes } => {
                let kind = (header::CONTENT_TYPE, "application/octet-stream".to_owned());
                (
                    [
                        kind,
                        (
                            header::CONTENT_DISPOSITION,
                            format!("attachment; filename=\"{name}\""),
                        ),
                    ],
                    bytes,
                )
                    .into_response()
            }
        }
    }

    fn fail(&self, visit: &PageRequest, failure: &AdminError) -> Response {
        if matches!(failure, AdminError::Client(ClientError::Denied { .. }))
            && visit.session.login.is_some()
        {
            // The password was changed, or the token has expired.
            self.sessions.end(&visit.session);
            return layout::problem(
                visit,
                StatusCode::FORBIDDEN,
                &format!("Sign in again: {failure}"),
            );
        }

        let status = match &failure {
            _ if failure.is_unauthorized() => StatusCode::FORBIDDEN,
            AdminError::Usage(_) => StatusCode::BAD_REQUEST,
            AdminError::Client(error) if error.is_unreachable() => StatusCode::BAD_GATEWAY,
            AdminError::Unavailable(_) => StatusCode::BAD_GATEWAY,
            AdminError::Client(error) if error.is_not_found() => StatusCode::NOT_FOUND,
            AdminError::NoGroup(_) | AdminError::NotFound(_) => StatusCode::NOT_FOUND,
            _ => StatusCode::CONFLICT,
        };
        let mut why = failure.to_string();
        if failure.is_unauthorized() {
            why = format!(
                "{}. An administrator can find out why with `ottla acl why`.",
                why.trim_end_matches('.')
            );
        }
        layout::problem(visit, status, &why)
    }
}

/// Reads a form body. Returns `None` if it is too large or arrives too late. A user without full
/// access can only submit the sign-in form, so only a small body is accepted. The admin server has
/// already buffered such a body, so the console never waits for it.
async fn form(body: Body, access: Access) -> Option<Bytes> {
    let fits = match access {
        Access::Full => announced_bytes(&body).is_none_or(|bytes| bytes <= FORM_BYTES_MAX),
        Access::Look | Access::None => {
            announced_bytes(&body).is_some_and(|bytes| bytes <= SMALL_BODY_BYTES)
        }
    };
    if !fits {
        return None;
    }
    timeout(FORM_TIMEOUT, axum::body::to_bytes(body, FORM_BYTES_MAX))
        .await
        .ok()?
        .ok()
}

fn fields(encoded: &[u8]) -> Vec<(String, String)> {
    form_urlencoded::parse(encoded)
        .into_owned()
        .take(FIELDS_MAX)
        .collect()
}
