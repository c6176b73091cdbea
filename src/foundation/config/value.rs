//! Converts raw configuration values, given as TOML or as plain text, to typed values.

use std::path::PathBuf;

use toml::de::DeValue;

use crate::host_port::HostPort;
use crate::lenient;
use crate::problem::nearest;

/// An unparsed configuration value. The errors of its conversion methods describe the valid values.
pub(super) enum RawValue<'a> {
    Toml(&'a DeValue<'a>),
    Text(&'a str),
}

impl RawValue<'_> {
    /// Builds the error message "must be X, not Y". If the value contains a character that is
    /// easily mistaken for ASCII, the message points it out.
    pub(super) fn must_be(&self, what: &str) -> String {
        let is_inside =
            |text: &&str| lenient::describe_confusable(lenient::unquoted(text)).is_some();
        let cause = self
            .as_text()
            .filter(is_inside)
            .and_then(lenient::describe_confusable);
        self.must_be_for(what, cause.as_deref())
    }

    fn must_be_for(&self, what: &str, cause: Option<&str>) -> String {
        let given = match self {
            Self::Toml(DeValue::String(text)) => format!("\"{text}\""),
            Self::Toml(DeValue::Integer(number)) => number.to_string(),
            Self::Toml(DeValue::Boolean(yes)) => yes.to_string(),
            Self::Toml(other) => format!("a {}", other.type_str()),
            Self::Text(text) => format!("`{text}`"),
        };
        format!(
            "must be {what}, not {given}{}",
            cause.map(|cause| format!(": {cause}")).unwrap_or_default()
        )
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        match self {
            Self::Toml(value) => value.as_str(),
            Self::Text(text) => Some(text),
        }
    }

    pub(super) fn text(&self) -> Result<String, String> {
        self.text_or_empty()?
            .ok_or_else(|| self.must_be("a non-empty string"))
    }

    pub(super) fn text_or_empty(&self) -> Result<Option<String>, String> {
        let text = lenient::unquoted(self.as_text().ok_or_else(|| self.must_be("a string"))?);
        Ok((!text.is_empty()).then(|| text.into()))
    }

    /// Parses a path without trimming it. Only the code that opens the path can tell whether
    /// trailing whitespace is part of the name.
    pub(super) fn path(&self) -> Result<PathBuf, String> {
        self.text()?;
        Ok(self.as_text().unwrap_or_default().into())
    }

    pub(super) fn path_or_empty(&self) -> Result<Option<PathBuf>, String> {
        match self.text_or_empty()? {
            // Reject inline file contents. They may be a private key, and every error message about
            // the path would print them.
            Some(text) if is_content(&text) => {
                Err("must be the path of a file, not its content".to_owned())
            }
            text => Ok(text.map(PathBuf::from)),
        }
    }

    /// Parses an array of strings, or a single string.
    pub(super) fn texts(&self, what: &str) -> Result<Vec<&str>, String> {
        let all: Option<Vec<&str>> = match self {
            Self::Toml(DeValue::Array(items)) => {
                items.iter().map(|item| item.get_ref().as_str()).collect()
            }
            _ => self.as_text().map(|text| vec![text]),
        };
        all.ok_or_else(|| self.must_be(what))
    }

    /// Parses a list of words, given as a TOML array or as a comma-separated string.
    pub(super) fn list(&self) -> Result<Vec<String>, String> {
        let words = self
            .texts("a list of strings")?
            .into_iter()
            .flat_map(lenient::list);
        Ok(words
            .filter(|word| !word.is_empty())
            .map(str::to_owned)
            .collect())
    }

    pub(super) fn number<T: Copy + TryFrom<i128> + TryInto<i128>>(
        &self,
        min: T,
        max: T,
    ) -> Result<T, String> {
        if let Some(text) = self.as_text() {
            return lenient::number(text, min, max)
                .map_err(|(wanted, cause)| self.must_be_for(&wanted, cause));
        }
        let number = match self {
            Self::Toml(DeValue::Integer(number)) => {
                i128::from_str_radix(number.as_str(), number.radix()).ok()
            }
            _ => None,
        };
        lenient::within(number, min, max).map_err(|wanted| self.must_be(&wanted))
    }

    pub(super) fn boolean(&self) -> Result<bool, String> {
        let yes = match self {
            Self::Toml(DeValue::Boolean(yes)) => Some(*yes),
            _ => self
                .as_text()
                .and_then(|text| lenient::unquoted(text).to_ascii_lowercase().parse().ok()),
        };
        yes.ok_or_else(|| self.must_be("true or false"))
    }

    pub(super) fn word<T: Copy>(&self, words: &[(&str, T)]) -> Result<T, String> {
        let plain = |text: &str| {
            lenient::normalize_dashes(text)
                .to_lowercase()
                .replace('_', "-")
        };
        let text = self.as_text().map(plain);
        let text = text.as_deref();
        if let Some((_, value)) = words.iter().find(|(word, _)| Some(&*plain(word)) == text) {
            return Ok(*value);
        }
        let all = words
            .iter()
            .map(|(word, _)| format!("\"{word}\""))
            .collect::<Vec<_>>()
            .join(" or ");
        let near = text.and_then(|text| nearest(text, words.iter().map(|(word, _)| *word)));
        let hint = near
            .map(|word| format!(" (did you mean `{word}`?)"))
            .unwrap_or_default();
        Err(self.must_be(&all) + &hint)
    }

    /// Parses a `tracing` filter. Rejects a misspelled level, which the filter would otherwise
    /// treat as a target name.
    pub(super) fn levels(&self) -> Result<String, String> {
        const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
        let text = lenient::unquoted(self.as_text().unwrap_or_default());
        let mut parts = Vec::new();
        for part in text.trim_end_matches([',', ' ']).split(',').map(str::trim) {
            let (target, level) = part
                .rsplit_once('=')
                .map_or((None, part), |(target, level)| (Some(target.trim()), level));
            let level = level.trim().to_ascii_lowercase();
            if !LEVELS.contains(&&*level) {
                let near = nearest(&level, LEVELS);
                let hint = near
                    .map(|near| format!(" (did you mean `{near}`?)"))
                    .unwrap_or_default();
                let what = "one of off, error, warn, info, debug, trace, or pairs like \
                            \"info,ottla::raft=debug\"";
                return Err(self.must_be(what) + &hint);
            }
            parts.push(target.map_or_else(|| level.clone(), |target| format!("{target}={level}")));
        }
        Ok(parts.join(","))
    }

    pub(super) fn address(&self) -> Result<HostPort, String> {
        const WHAT: &str = "an address with a port, like \"127.0.0.1:9092\"";
        lenient::address(self.as_text().unwrap_or_default()).map_err(|cause| {
            cause.map_or_else(
                || self.must_be(WHAT),
                |cause| self.must_be_for(WHAT, Some(&cause)),
            )
        })
    }

    /// Parses a list of addresses, given as a TOML array or as a comma-separated string.
    pub(super) fn addresses(&self) -> Result<Vec<HostPort>, String> {
        let what = "a list of addresses with ports, like [\"broker-1:9192\", \"broker-2:9192\"]";
        let all = self.texts(what)?;
        let address = |item: &str| {
            lenient::address(item).map_err(|cause| {
                let cause = cause.or_else(|| lenient::describe_confusable(item));
                let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
                format!("must be {what}, but {item:?} is not a valid address{cause}")
            })
        };
        all.into_iter()
            .flat_map(lenient::list)
            .map(address)
            .collect()
    }

    /// Parses a list of host names and converts them to lowercase.
    pub(super) fn host_names(&self) -> Result<Vec<String>, String> {
        let is_name = |name: &String| {
            name.chars()
                .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
        };
        let names = self.list()?;
        match names.iter().find(|name| !is_name(name)) {
            Some(name) => Err(format!(
                "must be names like \"kafka.example.com\", without scheme or port, not {name:?}"
            )),
            None => Ok(names.iter().map(|name| name.to_ascii_lowercase()).collect()),
        }
    }

    /// Parses an optional HTTP or HTTPS URL. The error omits the URL, because it may contain a
    /// password.
    pub(super) fn url_or_empty(&self) -> Result<Option<String>, String> {
        let Some(url) = self.text_or_empty()? else {
            return Ok(None);
        };
        let parsed = url
            .parse::<hyper::Uri>()
            .ok()
            .filter(|it| matches!(it.scheme_str(), Some("http" | "https")));
        match parsed.as_ref().and_then(hyper::Uri::authority) {
            None => {
                Err("must be a URL like \"http://collector:4318/v1/metrics\", or empty".to_owned())
            }
            Some(host) if host.as_str().contains('@') => {
                Err("must be a URL without a user and password".to_owned())
            }
            Some(_) => Ok(Some(url)),
        }
    }

    pub(super) fn address_or_empty(&self) -> Result<Option<HostPort>, String> {
        if self
            .as_text()
            .is_some_and(|text| lenient::unquoted(text).is_empty())
        {
            Ok(None)
        } else {
            self.address().map(Some)
        }
    }
}

/// Returns whether `text` looks like PEM, base64-encoded PEM (`LS0t...`) or base64-encoded DER
/// (`M...`).
fn is_content(text: &str) -> bool {
    let is_base64 = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte));
    text.contains("-----BEGIN ")
        || (is_base64 && text.len() >= 64 && (text.starts_with("LS0t") || text.starts_with('M')))
}
