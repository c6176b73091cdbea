//! Takes secrets out of text: those that are known by their value, and others by the form around them.

use regex::{Captures, Regex};
use serde_json::Value;

/// What stands where something was taken out.
pub(super) const LEFT_OUT: &str = "(left out)";
/// A shorter secret would be found all over, and the gaps would give it away.
const SECRET_BYTES_MIN: usize = 4;

const PRIVATE_KEY: &str = r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)";
const URL: &str = r#"(?i-u:https?)://[^\s"\\]+"#;
/// What a start says of a mistake in the configuration. It may quote a password that once stood in the wrong place.
const MISTAKE: &str = concat!(
    r"(\.toml:[0-9]+: |environment OTTLA_[A-Z0-9_]+: |:[0-9]+: [a-z_]+\.[a-z_.]+: must ).*",
    r"|(:[0-9]+: ).*: unknown (?:key|section).*"
);
/// `password=...` and its like, as other programs log them.
const NAMED: &str =
    r#"(?i-u:((?:password|passwd|secret|token)(?: *= *|" *: *)|bearer +|authorization: +basic +))(?:"[^"\n]*"|\S+)"#;

pub(super) struct Redactor {
    /// Longest first: one may be a part of another.
    secrets: Vec<String>,
    private_key: Regex,
    url: Regex,
    mistake: Regex,
    named: Regex,
}

impl Redactor {
    pub(super) fn new(known: impl IntoIterator<Item = String>) -> Self {
        let mut secrets = Vec::new();
        for secret in known {
            // A log may have it escaped, or without the scheme of its header.
            let escaped = [Value::from(secret.as_str()).to_string(), format!("{secret:?}")];
            secrets.extend(escaped.map(|quoted| quoted[1..quoted.len() - 1].to_owned()));
            secrets.extend(["Basic ", "Bearer "].iter().filter_map(|it| secret.strip_prefix(it)).map(str::to_owned));
            secrets.push(secret);
        }
        secrets.retain(|secret| secret.trim().len() >= SECRET_BYTES_MIN);
        secrets.sort_by(|a, b| (b.len(), a).cmp(&(a.len(), b)));
        secrets.dedup();
        let [private_key, url, mistake, named] =
            [PRIVATE_KEY, URL, MISTAKE, NAMED].map(|pattern| Regex::new(pattern).expect("the pattern is a constant"));
        Self { secrets, private_key, url, mistake, named }
    }

    /// For any text.
    pub(super) fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.secrets {
            if text.contains(secret) {
                text = text.replace(secret, LEFT_OUT);
            }
        }
        let text = self.private_key.replace_all(&text, LEFT_OUT);
        self.url.replace_all(&text, |found: &Captures<'_>| server_of(&found[0])).into_owned()
    }

    /// For a log, which may have secrets that are not known here.
    pub(super) fn log(&self, text: &str) -> String {
        // Keys go first: the line of a mistake may have the beginning of one, by which its other lines are found.
        let text = self.text(text);
        let text = self.mistake.replace_all(&text, format!("${{1}}${{2}}{LEFT_OUT}"));
        self.named.replace_all(&text, format!("${{1}}\"{LEFT_OUT}\"")).into_owned()
    }

    /// For the texts in JSON, so that it stays JSON.
    pub(super) fn json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.json(field)),
            _ => {}
        }
    }
}

/// Returns a URL's scheme, host and port. The user, the password, the path and the query may each be a secret.
pub(super) fn server_of(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (authority, behind) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    match (authority.rsplit('@').next(), behind) {
        // A password with a slash, or a query with an at sign: it cannot be told where the host is.
        _ if behind.contains('@') => format!("{scheme}://{LEFT_OUT}"),
        (Some(host), "" | "/") => format!("{scheme}://{host}{behind}"),
        (host, _) => format!("{scheme}://{}/{LEFT_OUT}", host.unwrap_or_default()),
    }
}
