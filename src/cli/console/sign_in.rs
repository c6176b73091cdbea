//! Signing in and out. The brokers check the password, as they check any client's.

use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};

use super::frame;
use super::login_limits::{LoginLimits, Presence};
use super::sessions::Sessions;
use super::site::Site;
use super::visit::Visit;
use crate::admin::PeerAddress;
use crate::cli::client::{ClientError, Login};
use crate::cli::connect::Failure;
use crate::config::Mechanism;

const TIMEOUT: Duration = Duration::from_secs(6);

/// Cookies do not tell ports apart, and the brokers of one machine have a console each.
pub(super) fn cookie_name(site: &Site) -> String {
    format!("ottla-{}", site.port)
}

fn set_cookie(visit: &Visit, value: &str, next: &str) -> Response {
    let site = &visit.site;
    let secure = if visit.has_tls { "; Secure" } else { "" };
    let ends = if value.is_empty() { "; Max-Age=0" } else { "" };
    let cookie = format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}{ends}", cookie_name(site));
    ([(header::SET_COOKIE, cookie)], Redirect::to(next)).into_response()
}

/// The page with the form, or with the reason why there is none.
pub(super) fn ask(visit: &Visit, status: StatusCode) -> Response {
    let site = &visit.site;
    let next = if visit.path == "/sign-in" { "/".to_owned() } else { visit.with(&[]) };
    let form = |controls: Markup| visit.any_form("/sign-in", &[("next", &next)], &controls);
    let body = html! {
        @if site.closed.is_none() {
            p { "This page needs a visitor who has signed in, and this broker has no listener at which to do so." }
            p { "Give it a listener with SASL that requires no client certificate. On a cluster that is open to all, \
                 it also does to let " code { "admin.listen" } " be on loopback, without " code { "admin.token" }
                 ", and to come through a tunnel of SSH." }
        } @else {
            p { "Sign in as a Kafka client would. You then have that user's rights." }
            @if !site.has_tls && !site.is_local {
                p.warning { "This port has no TLS (" code { "admin.tls" } "). Unless a proxy adds it, others can read what you send." }
            }
            @if !site.password_mechanisms().is_empty() {
                (form(html! {
                    label { "User" input name="user" required autofocus autocomplete="username" autocapitalize="none"; }
                    label { "Password" input type="password" name="password" required autocomplete="current-password"; }
                    button { "Sign in" }
                }))
            }
            @if site.mechanisms.contains(&Mechanism::OauthBearer) {
                (form(html! {
                    label { "Or a token of your issuer" input type="password" name="bearer" required autocomplete="off"; }
                    button { "Sign in with the token" }
                }))
            }
        }
    };
    frame::page(visit, status, "Sign in", None, &body)
}

pub(super) fn leave(visit: &Visit, sessions: &Sessions) -> Response {
    sessions.end(&visit.session);
    set_cookie(visit, "", "/sign-in")
}

#[derive(Default)]
pub(super) struct SignIn(LoginLimits);

impl SignIn {
    pub(super) async fn attempt(
        &self,
        visit: &Visit,
        client: (PeerAddress, Option<Presence>),
        sessions: &Sessions,
    ) -> Response {
        // The console does not know the user of a token, so each token counts as one.
        let token = Some(visit.field("bearer").trim()).filter(|token| !token.is_empty());
        let user = token.unwrap_or_else(|| visit.field("user").trim());
        let Some(outcome) = self.0.run(client, user, accepted(visit)).await else {
            return frame::problem(visit, StatusCode::TOO_MANY_REQUESTS, "Too many attempts for this user. Try again.");
        };
        match outcome {
            Ok(login) => {
                sessions.end(&visit.session);
                set_cookie(visit, &sessions.begin(login), own_path(visit.field("next")))
            }
            Err(failure) => {
                let why = match failure {
                    Failure::Client(ClientError::Denied { what, .. }) if what.starts_with("signing in") => {
                        "The brokers have refused this login. Their log has the reason.".to_owned()
                    }
                    other => other.to_string(),
                };
                frame::problem(visit, StatusCode::FORBIDDEN, &why)
            }
        }
    }
}

/// Returns the form's login, with the first mechanism in which the brokers take it.
async fn accepted(visit: &Visit) -> Result<Login, Failure> {
    let (mechanisms, user, secret) = match visit.field("bearer").trim() {
        "" => (visit.site.password_mechanisms(), visit.field("user").trim(), visit.field("password")),
        token => (vec![Mechanism::OauthBearer], "", token),
    };
    let mut failure = Failure::Usage("This broker takes no passwords.".to_owned());
    for mechanism in mechanisms {
        let login = Login { mechanism, user: user.to_owned(), secret: secret.to_owned(), token_file: None };
        match visit.site.connect(Some(&login), TIMEOUT).await {
            Ok(_) => return Ok(login),
            Err(denied @ Failure::Client(ClientError::Denied { .. })) => failure = denied,
            Err(other) => return Err(other),
        }
    }
    Err(failure)
}

/// The path to go on to. To a browser, `//name` and `/\name` are other sites.
fn own_path(next: &str) -> &str {
    let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && next.starts_with('/') && !next.starts_with("//") { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_leads_to_no_other_site() {
        assert_eq!(own_path("/topic?topic=a%20b"), "/topic?topic=a%20b");
        for next in ["", "//other.example", "/\\other.example", "/\t/other.example", "https://other.example", "/é"] {
            assert_eq!(own_path(next), "/", "{next:?}");
        }
    }
}
