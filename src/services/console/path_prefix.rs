//! The path prefix under which a reverse proxy serves the console.
//!
//! Pages write their URLs without it. It is added to each finished page and redirect, so that no
//! link can omit it.

use axum::http::HeaderMap;
use axum::response::Redirect;
use maud::Markup;

const BYTES_MAX: usize = 200;
const INVALID: &str = "The X-Forwarded-Prefix header is invalid. Configure the proxy to send one \
    path, such as /kafka, of at most 200 letters, digits and the characters / - . _ ~ and without \
    empty, . or .. segments.\n";
/// The attributes that contain a URL.
const URL_ATTRIBUTES: [&str; 5] = ["href", "src", "action", "data-url", "data-next"];

/// Empty, or a path without a trailing slash that needs no escaping in HTML, a URL or a cookie.
pub(super) struct PathPrefix(String);

impl PathPrefix {
    /// Reads `X-Forwarded-Prefix`. Any client can send the header, but it affects only that
    /// client's response, which is never cached, and it cannot name another site.
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Self, &'static str> {
        let mut values = headers.get_all("x-forwarded-prefix").into_iter();
        let text = values.next().map_or(Ok(""), |it| it.to_str());
        let text = text.map_err(|_| INVALID)?;
        let path = text.strip_suffix('/').unwrap_or(text);

        let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        let mut segments = path.split('/');
        let is_valid = values.next().is_none()
            && path.len() <= BYTES_MAX
            && segments.next() == Some("")
            && segments.all(|it| !matches!(it, "" | "." | "..") && it.bytes().all(is_unreserved));
        is_valid.then(|| Self(path.to_owned())).ok_or(INVALID)
    }

    /// Returns whether the proxy seems to have left the prefix in a request's path.
    pub(super) fn is_start_of(&self, path: &str) -> bool {
        !self.0.is_empty() && path.starts_with(&self.0)
    }

    pub(super) fn cookie_path(&self) -> &str {
        if self.0.is_empty() { "/" } else { &self.0 }
    }

    pub(super) fn redirect(&self, path: &str) -> Redirect {
        Redirect::to(&format!("{}{path}", self.0))
    }

    /// Adds the prefix to the URLs of a page. Quotes in text and in attribute values are escaped,
    /// so users' data cannot look like the start of an attribute.
    pub(super) fn add_to_page(&self, page: Markup) -> String {
        const START: &str = "=\"/";
        let page = page.into_string();
        if self.0.is_empty() {
            return page;
        }

        let mut prefixed = String::with_capacity(page.len());
        for part in page.split_inclusive(START) {
            prefixed.push_str(part);
            let before = part.strip_suffix(START).unwrap_or_default();
            if URL_ATTRIBUTES.iter().any(|name| before.ends_with(name)) {
                prefixed.insert_str(prefixed.len() - 1, &self.0);
            }
        }
        prefixed
    }
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    fn parse(values: &[&str]) -> Option<PathPrefix> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append("x-forwarded-prefix", value.as_bytes().try_into().unwrap());
        }
        PathPrefix::from_headers(&headers).ok()
    }

    #[test]
    fn only_one_plain_path_is_a_prefix() {
        for (header, prefix) in [("", ""), ("/", ""), ("/a", "/a"), ("/a/b-1.x/", "/a/b-1.x")] {
            assert_eq!(parse(&[header]).unwrap().0, prefix);
        }
        let invalid = r#"a // //a /\a http://a /a//b /a/.. /. /%2e /a" /a;b /a?b /a#b /a,/b /é"#;
        for header in invalid.split(' ').chain(["/a b", &"/a".repeat(BYTES_MAX)]) {
            assert!(parse(&[header]).is_none(), "{header}");
        }
        assert!(parse(&["/a", "/a"]).is_none());
    }

    #[test]
    fn urls_get_the_prefix_and_data_does_not() {
        let page = |url: &str| {
            html! {
                a href=(url) title=" href=\"/x" { " href=\"/x" } a href="#main" {}
                form action=(url) { input value="/x"; }
            }
        };
        let prefix = parse(&["/kafka"]).unwrap();
        assert_eq!(prefix.add_to_page(page("/x")), page("/kafka/x").0);
    }
}
