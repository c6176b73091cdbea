//! Redacts secrets from text. Known secrets are matched by value, and unknown secrets by patterns.

use regex::{Captures, Regex};
use serde_json::Value;

/// The placeholder for redacted text.
pub(super) const REDACTED: &str = "(redacted)";
/// Shorter secrets are not redacted: they would match ordinary text, and the pattern of redactions
/// would reveal them.
const SECRET_BYTES_MIN: usize = 4;

const PRIVATE_KEY: &str =
    r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)";
const URL: &str = r#"(?i-u:https?)://[^\s"\\]+"#;
/// Matches configuration errors logged at startup, which may quote a misplaced password. Unknown
/// keys are matched first, because the key itself may be the password.
const CONFIG_ERROR: &str = concat!(
    r"(:[0-9]+: ).*: unknown (?:key|section).*",
    r"|(\.toml:[0-9]+: |environment OTTLA_[A-Z0-9_]+: |:[0-9]+: [a-z_]+\.[a-z_.]+: ).*"
);
/// Matches `password=...` and similar patterns that other programs log.
const NAMED: &str = r#"(?i-u:((?:password|passwd|secret|token)(?: *= *|" *: *)|bearer +|authorization: +basic +))(?:"[^"\n]*"|\S+)"#;

pub(super) struct Redactor {
    /// The known secrets, longest first, because one secret may contain another.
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
            // A secret may be logged in escaped form, or without its `Basic` or `Bearer` prefix.
            let escaped = [
                Value::from(secret.as_str()).to_string(),
                format!("{secret:?}"),
            ];
            secrets.extend(escaped.map(|quoted| quoted[1..quoted.len() - 1].to_owned()));
            secrets.extend(
                ["Basic ", "Bearer "]
                    .iter()
                    .filter_map(|it| secret.strip_prefix(it))
                    .map(str::to_owned),
            );
            secrets.push(secret);
        }

        secrets.retain(|secret| secret.trim().len() >= SECRET_BYTES_MIN);
        secrets.sort_by(|a, b| (b.len(), a).cmp(&(a.len(), b)));
        secrets.dedup();

        let [private_key, url, mistake, named] = [PRIVATE_KEY, URL, CONFIG_ERROR, NAMED]
            .map(|pattern| Regex::new(pattern).expect("the pattern is a constant"));
        Self {
            secrets,
            private_key,
            url,
            mistake,
            named,
        }
    }

    /// Redacts known secrets, private keys and the sensitive parts of URLs.
    pub(super) fn text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.secrets {
            if text.contains(secret) {
                text = text.replace(secret, REDACTED);
            }
        }
        let text = self.private_key.replace_all(&text, REDACTED);
        self.url
            .replace_all(&text, |found: &Captures<'_>| server_of(&found[0]))
            .into_owned()
    }

    /// Redacts a log. Also applies the patterns for secrets whose values are not known.
    pub(super) fn log(&self, text: &str) -> String {
        // Redact private keys first: a configuration error may contain a key's BEGIN line, which is
        // needed to find the rest of the key.
        let text = self.text(text);
        let text = self
            .mistake
            .replace_all(&text, format!("${{1}}${{2}}{REDACTED}"));
        self.named
            .replace_all(&text, format!("${{1}}\"{REDACTED}\""))
            .into_owned()
    }

    /// Redacts the string values in a JSON document, so that the document stays valid.
    pub(super) fn json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.json(field)),
            _ => {}
        }
    }
}

/// Reduces a URL to its scheme, host and port, because the user, password, path and query may all
/// contain secrets.
pub(super) fn server_of(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (authority, behind) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    match (authority.rsplit('@').next(), behind) {
        // The host is ambiguous: the password may contain a slash, or the query an at sign.
        _ if behind.contains('@') => format!("{scheme}://{REDACTED}"),
        (Some(host), "" | "/") => format!("{scheme}://{host}{behind}"),
        (host, _) => format!("{scheme}://{}/{REDACTED}", host.unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_errors_are_redacted_for_any_file_name() {
        let redactor = Redactor::new([]);
        for name in ["ottla.toml", "ottla.conf"] {
            for error in [
                "tls.principal_rules: `hidden(` is not a valid regular expression",
                "limits.fetch_bytes: must be an integer, not \"hidden\"",
                "security.hidden: unknown key",
            ] {
                let redacted = redactor.log(&format!("{name}:3: {error}"));
                assert!(!redacted.contains("hidden"), "{redacted}");
            }
        }
        let unrelated = "connect to 127.0.0.1:9092: connection refused";
        assert_eq!(redactor.log(unrelated), unrelated);
    }
}
