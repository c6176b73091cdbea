//! The layout shared by all pages, and the static assets that pages load.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};

use crate::page_request::PageRequest;
use ottla_web::guard::Access;

/// The navigation sections. Each has a name, a main page, and the path prefixes of its other pages.
const SECTIONS: [(&str, &str, &[&str]); 11] = [
    ("Overview", "/", &["/broker"]),
    ("Topics", "/topics", &["/topic", "/message", "/produce"]),
    ("Groups", "/groups", &["/group"]),
    ("Queues", "/queues", &["/queue"]),
    ("Schemas", "/schemas", &["/subject"]),
    ("Partitions", "/partitions", &[]),
    ("Transactions", "/transactions", &[]),
    ("Users", "/users", &[]),
    ("ACLs", "/acls", &[]),
    ("Quotas", "/quotas", &[]),
    ("Slow requests", "/slow", &[]),
];

const ICON: &str = r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><circle cx="8" cy="8" r="5.5" fill="none" stroke="#1b7f79" stroke-width="4"/></svg>"##;

/// Returns the content type and content of a static asset.
pub(super) fn asset(path: &str) -> Option<(&'static str, &'static str)> {
    match path {
        "/console.css" => Some(("text/css; charset=utf-8", include_str!("console.css"))),
        "/console.js" => Some(("text/javascript; charset=utf-8", include_str!("console.js"))),
        "/icon.svg" => Some(("image/svg+xml", ICON)),
        _ => None,
    }
}

pub(super) fn problem(visit: &PageRequest, status: StatusCode, why: &str) -> Response {
    page(
        visit,
        status,
        "Request failed",
        None,
        &html! { p #problem .problem role="alert" { (why) } },
    )
}

pub(super) fn page(
    visit: &PageRequest,
    status: StatusCode,
    title: &str,
    notice: Option<&str>,
    body: &Markup,
) -> Response {
    let whole = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Ottla" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/console.css";
                script defer src="/console.js" {}
            }
            body {
                a.skip href="#main" { "Skip to content" }
                (top(visit))
                main #main tabindex="-1" {
                    p #stale .problem role="alert" hidden {}
                    @if let Some(notice) = notice { p.notice role="status" { (notice) } }
                    h1 { bdi { (title) } }
                    (body)
                }
            }
        }
    };
    (
        status,
        [(header::CONTENT_TYPE, "text/html; charset=utf-8")],
        whole.into_string(),
    )
        .into_response()
}

fn top(visit: &PageRequest) -> Markup {
    let site = &visit.site;
    let is_in = |home: &str, others: &[&str]| {
        visit.path == home || others.iter().any(|it| visit.path.starts_with(it))
    };
    html! {
        header {
            div.bar {
                a.brand href="/" { "Ottla" }
                span.quiet { @if visit.access > Access::None { "Cluster " bdi { (site.cluster) } ", seen from broker " (site.broker) } }
                button #pause type="button" hidden { "Pause updates" }
                button #theme type="button" hidden { "Toggle theme" }
                @if let Some(login) = &visit.session.login {
                    (visit.any_form("/sign-out", &[], &html! { button { "Sign out " bdi { (login.user) } } }))
                } @else if site.closed.is_some() || visit.access < Access::Full {
                    a href="/sign-in" { "Sign in" }
                }
            }
            @if visit.access > Access::None {
                nav aria-label="Sections" {
                    @for (name, home, others) in SECTIONS {
                        a href=(home) aria-current=[is_in(home, others).then_some("page")] { (name) }
                    }
                }
            }
        }
    }
}
