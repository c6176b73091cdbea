//! Splits a request target into path segments and query parameters.

use std::str::FromStr;

use percent_encoding::percent_decode_str;

/// The maximum number of query parameters that are read.
pub const PARAMETERS_MAX: usize = 100;

/// A decoded path and query.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// The path segments. Empty ones are left out.
    pub segments: Vec<String>,
    /// Whether the query has more than [`PARAMETERS_MAX`] parameters.
    pub is_truncated: bool,
    parameters: Vec<(String, String)>,
}

impl Target {
    /// Parses a percent-encoded path and query. Returns `None` if the path is not UTF-8.
    #[must_use]
    pub fn parse(target: &str) -> Option<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let decode = |segment| Some(percent_decode_str(segment).decode_utf8().ok()?.into_owned());
        let segments = path.split('/').filter(|it| !it.is_empty()).map(decode);
        let mut parameters = form_urlencoded::parse(query.as_bytes()).into_owned();
        Some(Self {
            segments: segments.collect::<Option<_>>()?,
            parameters: parameters.by_ref().take(PARAMETERS_MAX).collect(),
            is_truncated: parameters.next().is_some(),
        })
    }

    /// Returns the path segments in the form that slice patterns match.
    #[must_use]
    pub fn path(&self) -> Vec<&str> {
        self.segments.iter().map(String::as_str).collect()
    }

    /// Iterates over the names of the query parameters.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.parameters.iter().map(|it| it.0.as_str())
    }

    /// Iterates over the values of a query parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self.parameters.iter().filter(move |it| it.0 == name);
        named.map(|it| it.1.as_str())
    }

    /// Returns the first value of a query parameter.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.parameters.iter().find(|it| it.0 == name);
        found.map(|it| it.1.as_str())
    }

    /// Returns whether a query parameter is `true`, in any case.
    #[must_use]
    pub fn flag(&self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// Returns a query parameter as a number.
    ///
    /// # Errors
    /// Returns a message for the client if the value is not a number of that type.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let invalid = |_| format!("The parameter {name} must be an integer in its valid range.");
        self.get(name)
            .map(|it| it.parse().map_err(invalid))
            .transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_slash_stays_within_its_segment() {
        let target = Target::parse("/subjects/a%2Fb+c/?deleted=True&key=a+b&key=c").unwrap();
        assert_eq!(target.path(), ["subjects", "a/b+c"]);
        assert!(target.flag("deleted") && target.all("key").eq(["a b", "c"]));
        assert!(Target::parse("/%ff").is_none());
    }
}
