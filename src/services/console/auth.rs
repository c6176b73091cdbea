//! Console login and logout. The brokers verify the password, as they do for any client.

use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_port::PeerAddress;
use ottla_client::{ClientError, Login};
use ottla_config::Mechanism;

use crate::layout;
use crate::login_limits::{DisconnectSignal, LoginLimits};
use crate::page_request::PageRequest;
use crate::sessions::Sessions;
use ottla_http_server::site::Site;

const TIMEOUT: Duration = Duration::from_secs(6);

/// Returns the name of the session cookie. It includes the port, because cookies are not scoped by
/// port and each broker on a machine has its own console.
pub(super) fn cookie_name(site: &Site) -> String {
    format!("ottla-{}", site.port)
}

fn set_cookie(visit: &PageRequest, value: &str, next: &str) -> Response {
    let site = &visit.site;
    let secure = if visit.has_tls { "; Secure" } else { "" };
    let ends = if value.is_empty() { "; Max-Age=0" } else { "" };
    let cookie = format!(
        "{}={value}; Path={}; HttpOnly; SameSite=Strict{secure}{ends}",
        cookie_name(site),
        visit.prefix.cookie_path()
    );
    ([(header::SET_COOKIE, cookie)], visit.prefix.redirect(next)).into_response()
}

/// Renders the sign-in form, or an explanation of why sign-in is unavailable.
pub(super) fn login_page(visit: &PageRequest, status: StatusCode) -> Response {
    let site = &visit.site;
    let next = if visit.path == "/sign-in" {
        "/".to_owned()
    } else {
        visit.with(&[])
    };
    let form = |controls: Markup| visit.any_form("/sign-in", &[("next", &next)], &controls);
    let body = html! {
        @if site.closed.is_none() {
            p { "This page requires signing in, but this broker has no listener that the console can authenticate with." }
            p { "Add a SASL listener that does not require a client certificate. On an unsecured cluster, you can instead \
                 bind " code { "admin.listen" } " to loopback, leave " code { "admin.token" }
                " unset, and connect through an SSH tunnel." }
        } @else {
            p { "Sign in with the credentials of a Kafka user. You will have that user's permissions." }
            @if !site.has_tls && !site.is_local {
                p.warning { "This port does not use TLS (" code { "admin.tls" } "). Unless a proxy adds TLS, others can read what you send." }
            }
            @if !site.password_mechanisms().is_empty() {
                (form(html! {
                    label { "User" input name="user" required autofocus autocomplete="username" autocapitalize="none"; }
                    label { "Password" input type="password" name="password" required autocomplete="current-password"; }
                    button.primary { "Sign in" }
                }))
            }
            @if site.mechanisms.contains(&Mechanism::OauthBearer) {
                (form(html! {
                    label { "Or an OAuth token" input type="password" name="bearer" required autocomplete="off"; }
                    button { "Sign in with the token" }
                }))
            }
        }
    };
    let body = html! { div.card.sign-in { (body) } };
    layout::page(visit, status, "Sign in", None, &html! {}, &body)
}

pub(super) fn logout(visit: &PageRequest, sessions: &Sessions) -> Response {
    sessions.end(&visit.session);
    set_cookie(visit, "", "/sign-in")
}

#[derive(Default)]
pub(super) struct LoginHandler(LoginLimits);

impl LoginHandler {
    pub(super) async fn attempt(
        &self,
        visit: &PageRequest,
        client: (PeerAddress, Option<DisconnectSignal>),
        sessions: &Sessions,
    ) -> Response {
        // The console does not know which user a bearer token belongs to, so each token is
        // rate-limited as a separate user.
        let token = Some(visit.field("bearer").trim()).filter(|token| !token.is_empty());
        let user = token.unwrap_or_else(|| visit.field("user").trim());
        let Some(outcome) = self.0.run(client, user, authenticate(visit)).await else {
            return layout::problem(
                visit,
                StatusCode::TOO_MANY_REQUESTS,
                "Too many attempts for this user. Try again.",
            );
        };

        match outcome {
            Ok(login) => {
                sessions.end(&visit.session);
                set_cookie(visit, &sessions.begin(login), own_path(visit.field("next")))
            }
            Err(failure) => {
                let why = match failure {
                    AdminError::Client(ClientError::Denied { what, .. })
                        if what.starts_with("authenticating") =>
                    {
                        "The broker rejected these credentials. The broker's log has the reason."
                            .to_owned()
                    }
                    other => other.to_string(),
                };
                layout::problem(visit, StatusCode::FORBIDDEN, &why)
            }
        }
    }
}

/// Tries the form's credentials with each candidate mechanism, and returns the first login that the
/// broker accepts.
async fn authenticate(visit: &PageRequest) -> Result<Login, AdminError> {
    let (mechanisms, user, secret) = match visit.field("bearer").trim() {
        "" => (
            visit.site.password_mechanisms(),
            visit.field("user").trim(),
            visit.field("password"),
        ),
        token => (vec![Mechanism::OauthBearer], "", token),
    };
    let mut failure = AdminError::Usage("This broker does not accept passwords.".to_owned());
    for mechanism in mechanisms {
        let login = Login {
            mechanism,
            user: user.to_owned(),
            secret: secret.to_owned(),
            token_file: None,
        };
        match visit.site.connect(Some(&login), TIMEOUT).await {
            Ok(_) => return Ok(login),
            Err(denied @ AdminError::Client(ClientError::Denied { .. })) => failure = denied,
            Err(other) => return Err(other),
        }
    }
    Err(failure)
}

/// Returns `next` if it is a path on this site, and `/` otherwise. Browsers treat `//name` and
/// `/\name` as other sites.
fn own_path(next: &str) -> &str {
    let is_plain = next
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && next.starts_with('/') && !next.starts_with("//") {
        next
    } else {
        "/"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_redirect_cannot_point_to_another_site() {
        assert_eq!(own_path("/topic?topic=a%20b"), "/topic?topic=a%20b");
        for next in [
            "",
            "//other.example",
            "/\\other.example",
            "/\t/other.example",
            "https://other.example",
            "/é",
        ] {
            assert_eq!(own_path(next), "/", "{next:?}");
        }
    }
}
