//! Decides whether to serve a request, and what access an anonymous user gets.
//!
//! A page on another site can make a browser send requests to this port, but it can read the
//! responses only through DNS rebinding. The `Host` check prevents that, so such a page cannot
//! learn the CSRF token that every change requires.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use ottla_net::PROXY_HEADERS;

use crate::site::Site;

/// The access level that the console or the gateway grants to a user. The brokers' ACLs apply in addition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// The user can only sign in.
    None,
    /// The user can view names, states and metrics.
    Look,
    /// The user can also view records, users and ACLs, and make changes.
    Full,
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

/// Returns the host of `host:port`, in lower case.
fn host_of(authority: &str) -> Option<String> {
    let parsed: Authority = authority
        .parse()
        .ok()
        .filter(|_| !authority.contains('@'))?;
    Some(parsed.host().trim_matches(['[', ']']).to_ascii_lowercase())
}

/// Checks that the request is addressed to this port. Returns whether it comes from this machine,
/// without a proxy.
///
/// # Errors
/// Returns a message for the client.
pub fn check_host(site: &Site, headers: &HeaderMap) -> Result<bool, String> {
    let host = text(headers, header::HOST.as_str())
        .and_then(host_of)
        .ok_or("The request has no valid Host header.")?;
    let address = host.parse::<IpAddr>().ok();
    let is_own = site.own_hosts.contains(&host) || site.named_hosts.contains(&host);
    if address.is_none() && host != "localhost" && !is_own {
        return Err(format!(
            "This port is not served under the name {host}. To allow this name, add it to \
             admin.hosts."
        ));
    }

    Ok(site.is_local
        && (host == "localhost" || address.is_some_and(|address| address.is_loopback()))
        && !PROXY_HEADERS.iter().any(|name| headers.contains_key(*name)))
}

/// Checks that the request is addressed to this console, and returns the access level for an
/// anonymous user.
///
/// # Errors
/// Returns a message for the client.
pub fn admit(site: &Site, headers: &HeaderMap) -> Result<Access, String> {
    let is_direct = check_host(site, headers)?;
    // Other sites may link here. Any other cross-site request could leak information through its
    // response time.
    if is_cross_site(headers) && text(headers, "sec-fetch-dest") != Some("document") {
        return Err("This console does not accept cross-site requests.".to_owned());
    }

    Ok(anonymous_access(site, is_direct))
}

/// Returns the access level for an anonymous user, given the result of [`check_host`].
#[must_use]
pub fn anonymous_access(site: &Site, is_direct: bool) -> Access {
    match &site.open {
        None => Access::None,
        Some(_) if site.has_token => Access::None,
        Some(_) if is_direct => Access::Full,
        // In a secured cluster, a loopback-only listener may have permissions that remote anonymous
        // users must not get.
        Some(open) if !open.is_public && site.knows_users => Access::None,
        Some(_) => Access::Look,
    }
}

fn is_cross_site(headers: &HeaderMap) -> bool {
    text(headers, "sec-fetch-site").is_some_and(|site| !matches!(site, "same-origin" | "none"))
}

/// Like [`is_own_origin`], for ports without a CSRF token: the origin must equal `Host`, since
/// another port of the same host is another site's.
#[must_use]
pub fn is_same_origin(headers: &HeaderMap) -> bool {
    is_origin_among(&[], headers)
}

/// Returns whether a request comes from one of this port's own pages or from no page at all,
/// according to the browser's headers.
pub fn is_own_origin(site: &Site, headers: &HeaderMap) -> bool {
    is_origin_among(&site.named_hosts, headers)
}

fn is_origin_among(named_hosts: &[String], headers: &HeaderMap) -> bool {
    let is_own = |origin: &str| {
        let Some((_, authority)) = origin.split_once("://") else {
            return false;
        };
        // A proxy may have rewritten `Host`, so the names in `admin.hosts` are accepted too.
        text(headers, header::HOST.as_str())
            .is_some_and(|host| host.eq_ignore_ascii_case(authority))
            || host_of(authority).is_some_and(|name| named_hosts.contains(&name))
    };
    !is_cross_site(headers) && text(headers, header::ORIGIN.as_str()).is_none_or(is_own)
}

#[cfg(test)]
mod tests {
    use ottla_client::LocalRoute;

    use super::*;
    use crate::site::SiteListener;

    fn entrance(is_public: bool) -> Option<SiteListener> {
        Some(SiteListener {
            shortcut: LocalRoute {
                advertised: String::new(),
                bound: String::new(),
            },
            has_tls: false,
            is_public,
            certificate: ottla_config::CertificateFiles::default(),
        })
    }

    fn local() -> Site {
        Site {
            is_local: true,
            open: entrance(false),
            named_hosts: vec!["kafka.example".to_owned()],
            ..Site::default()
        }
    }

    fn headers(all: &[(&'static str, &str)]) -> HeaderMap {
        all.iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn only_a_direct_loopback_request_gets_full_access_without_authentication() {
        let access = |site: &Site, host: &str| admit(site, &headers(&[("host", host)]));
        for host in ["localhost:9644", "LOCALHOST", "127.0.0.1:1", "[::1]:9644"] {
            assert_eq!(access(&local(), host), Ok(Access::Full), "{host}");
            assert_eq!(
                access(
                    &Site {
                        is_local: false,
                        ..local()
                    },
                    host
                ),
                Ok(Access::Look),
                "{host}"
            );
            assert_eq!(
                access(
                    &Site {
                        has_token: true,
                        ..local()
                    },
                    host
                ),
                Ok(Access::None),
                "{host}"
            );
            assert_eq!(
                access(
                    &Site {
                        open: None,
                        ..local()
                    },
                    host
                ),
                Ok(Access::None),
                "{host}"
            );
        }
        for host in ["kafka.example", "0.0.0.0:9644", "10.0.0.1"] {
            assert_eq!(access(&local(), host), Ok(Access::Look), "{host}");
        }
        for host in [
            "other.example",
            "localhost.other.example",
            "127.0.0.1.other.example",
            "a@localhost",
            "",
        ] {
            assert!(access(&local(), host).is_err(), "{host}");
        }
        assert!(admit(&local(), &HeaderMap::new()).is_err());
        assert_eq!(
            admit(
                &local(),
                &headers(&[("host", "localhost"), ("via", "1.1 proxy")])
            ),
            Ok(Access::Look)
        );
    }

    #[test]
    fn a_secured_cluster_denies_anonymous_remote_access_via_a_loopback_listener() {
        let (site, host) = (
            Site {
                is_local: false,
                knows_users: true,
                ..local()
            },
            headers(&[("host", "10.0.0.1")]),
        );
        assert_eq!(admit(&site, &host), Ok(Access::None));
        assert_eq!(
            admit(
                &Site {
                    open: entrance(true),
                    ..site
                },
                &host
            ),
            Ok(Access::Look)
        );
    }

    #[test]
    fn cross_origin_requests_are_allowed_only_for_navigation() {
        let from = |dest| {
            headers(&[
                ("host", "localhost"),
                ("sec-fetch-site", "same-site"),
                ("sec-fetch-dest", dest),
            ])
        };
        assert!(
            admit(&local(), &from("document")).is_ok() && admit(&local(), &from("image")).is_err()
        );
        assert!(!is_own_origin(&local(), &from("document")));
        let is_own = |origin| {
            is_own_origin(
                &local(),
                &headers(&[("host", "localhost:9644"), ("origin", origin)]),
            )
        };
        assert!(is_own("http://localhost:9644") && is_own("https://kafka.example"));
        for origin in [
            "null",
            "http://localhost:3000",
            "http://localhost",
            "http://other.example:9644",
            "",
        ] {
            assert!(!is_own(origin), "{origin}");
        }
    }
}
