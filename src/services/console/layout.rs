//! The layout shared by all pages, and the static assets that pages load.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};

use crate::page_request::PageRequest;
use ottla_http_server::guard::Access;

/// A section of the navigation.
struct Section {
    name: &'static str,
    /// The section's main page, followed by the path prefixes of its other pages.
    paths: &'static [&'static str],
    /// The outline of the icon, as an SVG path in a 16 by 16 box.
    icon: &'static str,
}

const fn section(
    name: &'static str,
    paths: &'static [&'static str],
    icon: &'static str,
) -> Section {
    Section { name, paths, icon }
}

#[rustfmt::skip]
const NAVIGATION: [(&str, &[Section]); 4] = [
    ("", &[
        section("Overview", &["/", "/broker"], "M2 2h5v6H2zM10 2h4v3h-4zM10 8h4v6h-4zM2 11h5v3H2z"),
    ]),
    ("Data", &[
        section("Topics", &["/topics", "/topic", "/message", "/produce"], "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3"),
        section("Groups", &["/groups", "/group"], "M6 2h4v4H6zM1.5 10h4v4h-4zM10.5 10h4v4h-4zM8 6v2M3.5 10V8h9v2"),
        section("Queues", &["/queues", "/queue"], "M2 4v8M5 4v8M8 8h6M11.5 5.5L14 8l-2.5 2.5"),
        section("Schemas", &["/schemas", "/subject"], "M6 2Q4 2 4 4v2L2 8l2 2v2q0 2 2 2M10 2q2 0 2 2v2l2 2-2 2v2q0 2-2 2"),
        section("Tables", &["/tables"], "M2 3h12v10H2zM2 6.5h12M2 10h12M6 3v10"),
        section("Views", &["/views"], "M2 3h12L9.5 8.5V13l-3-1.5v-3z"),
        section("Tenants", &["/tenants"], "M2 2h5v5H2zM9 2h5v5H9zM2 9h5v5H2zM9 9h5v5H9z"),
    ]),
    ("Operations", &[
        section("Partitions", &["/partitions"], "M2 3h12v10H2zM6 3v10M10 3v10"),
        section("Transactions", &["/transactions"], "M2 5h11M11 2l3 3-3 3M14 11H3M5 8l-3 3 3 3"),
        section("Backups", &["/backups"], "M2 3h12v3H2zM3 6v7h10V6M6.5 9h3"),
        section("Cluster links", &["/links"], "M6 5H4.5a3 3 0 0 0 0 6H6M10 5h1.5a3 3 0 0 1 0 6H10M5.5 8h5"),
        section("AMQP clients", &["/amqp"], "M2 3.5h12v9H2zM2 4l6 5 6-5"),
        section("Slow requests", &["/slow"], "M2 8a6 6 0 1 0 12 0A6 6 0 1 0 2 8M8 5v3l2 2"),
    ]),
    ("Security", &[
        section("Users", &["/users"], "M5 5a3 3 0 1 0 6 0a3 3 0 1 0-6 0M2 14q1-4 6-4t6 4"),
        section("ACLs", &["/acls"], "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2"),
        section("Quotas", &["/quotas"], "M3 13a6.4 6.4 0 1 1 10 0M8 9l3-3"),
    ]),
];

const MENU_ICON: &str = "M2 4h12M2 8h12M2 12h12";
const THEME_ICON: &str = "M7 2a6 6 0 1 0 7 7a5 5 0 0 1-7-7";
const LOGO: &str = r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><rect width="16" height="16" rx="4" fill="#12a594"/><circle cx="8" cy="8" r="3.6" fill="none" stroke="#fff" stroke-width="2.2"/></svg>"##;

/// Returns the content type and content of a static asset.
pub(super) fn asset(path: &str) -> Option<(&'static str, &'static str)> {
    const CSS: &str = "text/css; charset=utf-8";
    const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
    match path {
        "/console.css" => Some((CSS, include_str!("console.css"))),
        "/records.css" => Some((CSS, include_str!("records.css"))),
        "/console.js" => Some((JAVASCRIPT, include_str!("console.js"))),
        "/records.js" => Some((JAVASCRIPT, include_str!("records.js"))),
        "/icon.svg" => Some(("image/svg+xml", LOGO)),
        _ => None,
    }
}

pub(super) fn problem(visit: &PageRequest, status: StatusCode, why: &str) -> Response {
    page(
        visit,
        status,
        "Request failed",
        None,
        &html! {},
        &html! { p #problem .problem role="alert" { (why) } },
    )
}

pub(super) fn page(
    visit: &PageRequest,
    status: StatusCode,
    title: &str,
    notice: Option<&str>,
    actions: &Markup,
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
                link rel="stylesheet" href="/records.css";
                // The script applies the selected theme, so the first paint waits for it.
                script defer blocking="render" src="/console.js" {}
                script defer src="/records.js" {}
            }
            body {
                a.skip href="#main" { "Skip to content" }
                @if visit.access > Access::None { (sidebar(visit)) }
                (top_bar(visit))
                main #main tabindex="-1" {
                    p #stale .problem role="alert" hidden {}
                    @if let Some(notice) = notice { p.notice role="status" { (notice) } }
                    div.page-title {
                        h1 { bdi { (title) } }
                        @if !actions.0.is_empty() { div.page-actions { (actions) } }
                    }
                    (body)
                }
            }
        }
    };
    (
        status,
        [(header::CONTENT_TYPE, "text/html; charset=utf-8")],
        visit.prefix.add_to_page(whole),
    )
        .into_response()
}

fn icon(outline: &str) -> Markup {
    html! { svg.icon viewBox="0 0 16 16" aria-hidden="true" { path d=(outline) {} } }
}

/// Renders the navigation. On a narrow screen it is a popover that the menu button opens.
fn sidebar(visit: &PageRequest) -> Markup {
    let is_current = |it: &Section| {
        visit.path == it.paths[0] || it.paths[1..].iter().any(|it| visit.path.starts_with(it))
    };
    html! {
        nav #sidebar popover="auto" aria-label="Sections" {
            a.brand href="/" { "Ottla" }
            @for (heading, sections) in NAVIGATION {
                @if !heading.is_empty() { span.nav-heading { (heading) } }
                @for it in sections {
                    a href=(it.paths[0]) aria-current=[is_current(it).then_some("page")] { (icon(it.icon)) (it.name) }
                }
            }
        }
    }
}

fn top_bar(visit: &PageRequest) -> Markup {
    let (site, has_access) = (&visit.site, visit.access > Access::None);
    html! {
        header.top-bar {
            @if has_access { button #menu type="button" popovertarget="sidebar" aria-label="Menu" { (icon(MENU_ICON)) } }
            a.brand href="/" { "Ottla" }
            span.cluster {
                @if has_access { "Cluster " strong { bdi { (site.cluster) } } ", seen from broker " (site.broker) }
            }
            button #pause type="button" hidden { span { "Pause updates" } }
            button #theme type="button" aria-label="Toggle theme" title="Toggle theme" hidden { (icon(THEME_ICON)) }
            @if let Some(login) = &visit.session.login {
                (visit.any_form("/sign-out", &[], &html! { button { "Sign out " bdi { (login.user) } } }))
            } @else if site.closed.is_some() || visit.access < Access::Full {
                a.button href="/sign-in" { "Sign in" }
            }
        }
    }
}
