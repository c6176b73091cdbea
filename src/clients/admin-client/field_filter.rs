//! The filter on the fields of JSON records, such as `customer.country=DE and total>100`.

mod condition;
mod decimal;
mod parser;

use std::cell::Cell;

use condition::{Condition, Source};
use ottla_protocol::record::Record;

use crate::json_tokens::{Kind, Token, is_json};

/// Conditions joined by `and`, in alternatives joined by `or`.
#[derive(Debug)]
pub(crate) struct FieldFilter {
    /// Each condition has a flag that is set once a record has had its field.
    alternatives: Vec<Vec<(Condition, Cell<bool>)>>,
}

impl FieldFilter {
    /// Parses a filter. The error says what is wrong and how to fix it.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let flagged = |all: Vec<Condition>| all.into_iter().map(|it| (it, Cell::new(false)));
        let alternatives = parser::parse(text)?.into_iter();
        Ok(Self {
            alternatives: alternatives.map(|all| flagged(all).collect()).collect(),
        })
    }

    /// Tests a record. `key_json` and `value_json` are its decoded key and value, if it has
    /// schemas.
    pub(crate) fn matches(
        &self,
        record: &Record,
        key_json: Option<&str>,
        value_json: Option<&str>,
    ) -> bool {
        let key = key_json.map(str::as_bytes).or(record.key.as_deref());
        let value = value_json.map(str::as_bytes).or(record.value.as_deref());
        let holds = |(condition, is_seen): &(Condition, Cell<bool>)| {
            let outcome = match &condition.source {
                Source::Value => evaluate(condition, value),
                Source::Key => evaluate(condition, key),
                Source::Header(name) => record
                    .headers
                    .iter()
                    .filter(|header| header.key == name.as_bytes())
                    .filter_map(|header| evaluate(condition, header.value.as_deref()))
                    .max(),
            };
            is_seen.set(is_seen.get() || outcome.is_some());
            outcome == Some(true)
        };

        // Every condition is tested, so that each of them learns whether its field exists.
        let all_hold = |all: &&Vec<_>| all.iter().filter(|it| holds(it)).count() == all.len();
        self.alternatives.iter().filter(all_hold).count() > 0
    }

    /// Returns the fields that none of the tested records had. They are probably misspelled.
    pub(crate) fn unseen_fields(&self) -> Vec<&str> {
        let conditions = self.alternatives.iter().flatten();
        conditions
            .filter(|(_, is_seen)| !is_seen.get())
            .map(|(condition, _)| condition.field.as_str())
            .collect()
    }
}

/// Tests a key, value or header. Returns `None` if it lacks the condition's field.
fn evaluate(condition: &Condition, data: Option<&[u8]>) -> Option<bool> {
    let Some(data) = data else {
        let (kind, text) = (Kind::Literal, "null");
        return condition
            .path
            .is_empty()
            .then(|| condition.accepts(Token { kind, text }));
    };
    let text = std::str::from_utf8(data).ok()?;
    // Without a path, the data is compared as text, but a JSON string without its quotes.
    if (!condition.path.is_empty() || text.starts_with('"')) && is_json(text) {
        condition.evaluate_json(text)
    } else {
        condition
            .path
            .is_empty()
            .then(|| condition.accepts_text(text))
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::Header;

    use super::*;

    const ORDER: &str = r#"{"id": 9007199254740993, "total": 100.50, "paid": true, "note": null,
        "customer": {"name": "Zo\u00eb \"Z\" Lee", "country": "DE", "zip": "01234", "total": 1},
        "items": [{"sku": "tea", "n": 2}, {"sku": "Rye Bread", "n": 10}], "tags": [["a"], "b"],
        "units": "9000000000", "day": "2026-01-31", "a.b c": 1, "twice": 1, "twice": 2}"#;

    fn record(value: Option<&[u8]>) -> Record {
        let header = |key: &'static str, value: &'static str| Header {
            key: key.into(),
            value: Some(value.into()),
        };
        Record {
            offset: 0,
            timestamp: 0,
            key: Some(r#"{"shop":7}"#.into()),
            value: value.map(|it| it.to_vec().into()),
            headers: vec![
                header("trace.id", "abc"),
                header("try", "2"),
                header("try", "10"),
            ],
        }
    }

    fn matches(filter: &str, value: &str) -> bool {
        let filter = FieldFilter::parse(filter).unwrap();
        filter.matches(&record(Some(value.as_bytes())), None, None)
    }

    #[test]
    fn fields_are_found_and_compared() {
        let accepted = "customer.country=DE; $.customer.country == \"DE\"; .total>100; total=100.5; \
            total<=1.005e2; total!=1; id=9007199254740993; id>9007199254740992; paid=true; \
            note=null; customer!=null; items.sku=Rye Bread; items[*].n>9; items[0].sku=tea; \
            items.1.n=10; tags=a; tags=b; customer.name~ZOË; customer.name='Zoë \"Z\" Lee'; \
            customer.zip=01234; units>800; day>=2026-01-01; \"a.b c\"=1; twice=1; twice=2; \
            total>100 and paid=true; total>999 OR paid=true && note=null; @key.shop=7; \
            @key~shop; @header.trace.id=abc; @header.try>9; @value.paid=true";
        for filter in accepted.split("; ") {
            assert!(matches(filter, ORDER), "{filter}");
        }

        let rejected = "customer.country=de; country=DE; total=1; total>100.5; total>abc; \
            id=9007199254740992; paid=\"true\"; note!=null; missing!=1; items[1].sku=tea; \
            items.n>10; customer.zip=1234; customer.name>1; customer.name~.*; customer=DE; \
            total>100 and paid=false; paid=false and total>1 or total>999; @key.shop=8; \
            @header.trace=abc; total.cents=1";
        for filter in rejected.split("; ") {
            assert!(!matches(filter, ORDER), "{filter}");
        }
    }

    #[test]
    fn decoded_json_takes_the_place_of_the_stored_bytes() {
        let filter = FieldFilter::parse("a=1 and @key=k").unwrap();
        let record = record(Some(b"\0\0\0\0\x01\x02"));
        assert!(filter.matches(&record, Some("\"k\""), Some(r#"{"a":1}"#)));
        assert!(!filter.matches(&record, None, None));
    }

    #[test]
    fn values_that_are_not_json_have_no_fields() {
        let deep = format!("{}{{\"a\":1}}{}", "[".repeat(100_000), "]".repeat(100_000));
        for value in ["", "a=1", r#"{"a":1"#, r#"{"a":1} x"#, &deep] {
            assert!(!matches("a=1", value));
        }
        assert!(matches("@value=plain text", "plain text"));
        let tombstones = FieldFilter::parse("@value=null").unwrap();
        assert!(tombstones.matches(&record(None), None, None));
    }

    #[test]
    fn fields_that_no_record_had_are_reported() {
        let filter = FieldFilter::parse("total>999 and custmer.country=DE and paid=true").unwrap();
        assert!(!filter.matches(&record(Some(ORDER.as_bytes())), None, None));
        assert_eq!(filter.unseen_fields(), ["custmer.country"]);
    }

    #[test]
    fn a_bad_filter_is_explained() {
        let too_many = ["a=1"; 9].join(" or ");
        for (filter, wanted) in [
            ("total", "expected =, !=, >, >=, <, <= or ~ after \"total\""),
            ("total 100", "after \"total\""),
            ("=1", "expected a field name"),
            ("a..b=1", "expected a field name"),
            ("a=1 and", "expected a field name"),
            ("a=1 and b", "after \"b\""),
            ("total>", "expected a value after \"total>\""),
            ("a=>1", "in quotes"),
            ("a=1 b=2", "Join conditions with"),
            ("a=\"x\" b=2", "Join conditions with"),
            ("a=\"x", "closing quote"),
            ("a=\"\\q\"", "escape"),
            ("a[x]=1", "index"),
            ("(a=1)", "parentheses"),
            ("@header=1", "@header.NAME"),
            (&too_many, "at most 8"),
            (&"a".repeat(2000), "longer than"),
        ] {
            let error = FieldFilter::parse(filter).unwrap_err();
            assert!(error.contains(wanted), "{filter}: {error}");
        }
    }
}
