//! Applies a filter to the records that a person reads, and notices conditions that never apply.

use std::cell::RefCell;

use ottla_base::printable::shown;
use ottla_protocol::record::Record;
use ottla_schema::filter::{Condition, Data, Filter, Source, Verdict};

/// The most characters of a value that a warning quotes.
const SAMPLE_CHARS_MAX: usize = 40;

/// What the records so far have shown about a condition.
#[derive(Clone, Debug, Default, PartialEq)]
enum Evidence {
    #[default]
    NoField,
    /// No value was comparable. This is one of them.
    OtherType(String),
    Compared,
}

#[derive(Debug)]
pub(crate) struct FieldFilter {
    filter: Filter,
    /// One entry for each condition, in their order.
    evidence: RefCell<Vec<Evidence>>,
}

impl FieldFilter {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let filter = Filter::parse(text)?;
        let evidence = vec![Evidence::NoField; filter.sources().count()].into();
        Ok(Self { filter, evidence })
    }

    /// Tests a record. `decoded` has the key and the value, if a schema has decoded them.
    pub(crate) fn matches(&self, record: &Record, [key, value]: [Option<Data<'_>>; 2]) -> bool {
        let mut evidence = self.evidence.borrow_mut();
        let mut evidence = evidence.iter_mut();
        let mut holds = |condition: &Condition| {
            let verdict = match &condition.source {
                Source::Value => {
                    condition.evaluate(value.unwrap_or(Data::Raw(record.value.as_deref())))
                }
                Source::Key => condition.evaluate(key.unwrap_or(Data::Raw(record.key.as_deref()))),
                Source::Header(name) => (record.headers.iter())
                    .filter(|header| header.key == name.as_bytes())
                    .map(|header| condition.evaluate(Data::Raw(header.value.as_deref())))
                    .fold(Verdict::Missing, Verdict::max),
            };
            let known = evidence.next().expect("each condition has an entry");
            match (verdict, &*known) {
                (Verdict::True | Verdict::False, _) => *known = Evidence::Compared,
                (Verdict::NotComparable(sample), Evidence::NoField) => {
                    *known = Evidence::OtherType(describe(sample))
                }
                _ => {}
            }
            // Unlike a view, a search shows what differs in its type.
            verdict == Verdict::True
                || (matches!(verdict, Verdict::NotComparable(_)) && condition.is_negated())
        };
        // Every condition is tested, so that each of them learns whether its field exists.
        let all_hold = |all: &&Vec<_>| all.iter().filter(|it| holds(it)).count() == all.len();
        self.filter.alternatives().iter().filter(all_hold).count() > 0
    }

    fn conditions(&self) -> impl Iterator<Item = (&Condition, Evidence)> {
        let conditions = self.filter.alternatives().iter().flatten();
        conditions.zip(self.evidence.borrow().clone())
    }

    pub(crate) fn unseen_fields(&self) -> Vec<&str> {
        let unseen = self.conditions().filter(|it| it.1 == Evidence::NoField);
        unseen.map(|it| it.0.field.as_str()).collect()
    }

    pub(crate) fn type_mismatches(&self) -> Vec<String> {
        let explain = |(condition, evidence): (&Condition, _)| match evidence {
            Evidence::OtherType(sample) => {
                let (field, operand) = (shown(&condition.field), condition.operand());
                Some(format!(
                    "no value of the field {field} could be compared with {operand:?}: it holds {sample}"
                ))
            }
            Evidence::NoField | Evidence::Compared => None,
        };
        self.conditions().filter_map(explain).collect()
    }
}

fn describe(sample: &str) -> String {
    let start = String::from_iter(sample.chars().take(SAMPLE_CHARS_MAX));
    let kind = match sample {
        "{" => return "objects".to_owned(),
        "null" => return "null".to_owned(),
        "true" | "false" => "booleans",
        _ if sample.parse::<f64>().is_ok() => "numbers",
        _ => "text",
    };
    format!("{kind}, such as {}", shown(&start))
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
        filter.matches(&record(Some(value.as_bytes())), [None; 2])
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
        assert!(filter.matches(
            &record,
            ["\"k\"", r#"{"a":1}"#].map(|it| Some(Data::Decoded(it, None)))
        ));
        assert!(!filter.matches(&record, [None; 2]));
    }

    #[test]
    fn times_with_an_offset_are_compared_as_instants() {
        for filter in [
            "at>2026-01-31T10:00:00Z",
            "at=2026-01-31T11:00:00.5+01:00",
            "at>=2026-01-31",
        ] {
            assert!(
                matches(filter, r#"{"at":"2026-01-31T10:00:00.500Z"}"#),
                "{filter}"
            );
        }
    }

    #[test]
    fn values_that_are_not_json_have_no_fields() {
        let deep = format!("{}{{\"a\":1}}{}", "[".repeat(100_000), "]".repeat(100_000));
        for value in ["", "a=1", r#"{"a":1"#, r#"{"a":1} x"#, &deep] {
            assert!(!matches("a=1", value));
        }
        assert!(matches("@value=plain text", "plain text"));
        let tombstones = FieldFilter::parse("@value=null").unwrap();
        assert!(tombstones.matches(&record(None), [None; 2]));
    }

    #[test]
    fn fields_that_no_record_had_are_reported() {
        let filter = FieldFilter::parse("total>999 and custmer.country=DE and paid=true").unwrap();
        assert!(!filter.matches(&record(Some(ORDER.as_bytes())), [None; 2]));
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
