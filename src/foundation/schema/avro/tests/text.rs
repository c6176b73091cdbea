//! Parsing and printing.

use super::support::{assert_fails, doubling_records, json, parse_with, record, schema};
use crate::avro::AvroSchema;
use crate::common::Dependency;
use crate::common::Strictness::{Lenient, Strict};

#[test]
fn the_canonical_text_has_the_order_and_names_of_java() {
    let parsed = schema(
        "/* comment */ {'aliases':['x.Old','a.b.Older'],'p':1,'doc':'d','name':'a.b.R','fields':[
            {'q':[],'aliases':['g'],'order':'IGNORE','default':null,'name':'f','type':['null','R']},
            {'name':'s','order':'ascending','type':{'type':'string','doc':'dropped'}},
            {'name':'e','type':{'default':'A','symbols':['A'],'name':'E','namespace':'','type':'enum'}},
            {'name':'early','type':{'type':'Late'}},
            {'name':'late','type':{'type':'fixed','size':2,'name':'a.b.Late'}}
        ],'type':'record'}",
    );
    let expected = "{'type':'record','name':'R','namespace':'a.b','doc':'d','fields':[\
        {'name':'f','type':['null','R'],'default':null,'order':'ignore','aliases':['g'],'q':[]},\
        {'name':'s','type':'string'},\
        {'name':'e','type':{'type':'enum','name':'E','namespace':'','symbols':['A'],'default':'A'}},\
        {'name':'early','type':{'type':'fixed','name':'Late','size':2}},\
        {'name':'late','type':'Late'}],'p':1,'aliases':['x.Old','Older']}";
    assert_eq!(parsed.canonical(), json(expected));
    assert_eq!(parsed.record_name(&[]).as_deref(), Some("a.b.R"));
}

#[test]
fn numbers_are_spelled_as_in_java() {
    for (given, expected) in [
        ("1", "1"),
        ("-0", "0"),
        ("-0.0", "-0.0"),
        ("1.50", "1.5"),
        ("1e2", "100.0"),
        ("0.001", "0.001"),
        ("0.0001", "1.0E-4"),
        ("9999999.5", "9999999.5"),
        ("12345678.0", "1.2345678E7"),
        ("5e-324", "4.9E-324"),
        ("1e999", "'Infinity'"),
        ("'NaN'", "'NaN'"),
        ("' 2f'", "2.0"),
    ] {
        let text = |default| record("R", &[("f", &format!("'double','default':{default}"))]);
        assert_eq!(schema(&text(given)).canonical(), json(&text(expected)));
    }
}

#[test]
fn normalizing_sorts_properties_and_aliases_after_the_logical_type() {
    let given = [
        (
            "a",
            "{'type':'long','z':{'y':1,'x':2},'a':0,'logicalType':'time-micros'}",
        ),
        ("b", "'float','default':1,'aliases':['y','x']"),
    ];
    let expected = [
        (
            "a",
            "{'type':'long','logicalType':'time-micros','a':0,'z':{'x':2,'y':1}}",
        ),
        ("b", "'float','default':1.0,'aliases':['x','y']"),
    ];
    let normalized = schema(&record("R", &given)).normalized();
    assert_eq!(normalized, json(&record("R", &expected)));
}

#[test]
fn only_the_top_level_type_of_a_reference_is_printed_by_name() {
    let inner = record("Inner", &[("bad-name", "'double','default':1")]);
    let references = [record("Outer", &[("f", &inner)])];
    let text = |second: &str| record("R", &[("a", "'Outer'"), ("b", second)]);
    let parsed = parse_with(&text("'Inner'"), &references, Strict).unwrap();
    assert_eq!(parsed.canonical(), json(&text(&inner)));

    let again = parse_with(&parsed.normalized(), &references, Strict).unwrap();
    assert_eq!(again.canonical(), parsed.canonical());
}

#[test]
fn the_first_reference_with_a_name_wins() {
    let first = json(&record("A", &[]));
    let references = [&*first, "{"].map(|text| Dependency { name: "A", text });
    assert!(AvroSchema::parse("\"A\"", &references, Strict).is_ok());
    let broken = AvroSchema::parse("\"A\"", &references[1..], Strict);
    assert_fails(broken, "in the reference 'A': invalid JSON");
}

#[test]
fn a_name_is_printed_in_full_if_the_short_one_would_mean_another_type() {
    let text = format!(
        "[{},{}]",
        record("R", &[]),
        record("a.R", &[("f", "['a.R']")])
    );
    assert!(schema(&text).canonical().contains(&json("['a.R']")));
}

#[test]
fn errors_name_the_place_and_the_cause() {
    for (field, expected) in [
        (
            "'Nope'",
            "field 'f' of 'a.R': the type 'a.Nope' is not defined",
        ),
        ("['int',{'type':'int'}]", "the union contains 'int' twice"),
        ("[[]]", "cannot directly contain another union"),
        ("{'type':'array'}", "field 'f' of 'a.R': 'items' is missing"),
        (
            "{'type':'fixed','name':'F','size':-1}",
            "type 'a.F': the size must be",
        ),
        (
            "{'type':'enum','name':'E','symbols':['A','A']}",
            "'A' occurs twice",
        ),
        (
            "{'type':'enum','name':'E','symbols':[],'default':'A'}",
            "is not a symbol",
        ),
        (
            "{'type':'fixed','name':'R','size':1}",
            "defined again inside itself",
        ),
        (
            "'int'},{'name':'f','type':'int'",
            "two fields with this name",
        ),
        ("'int','order':1", "the order must be"),
    ] {
        let text = record("a.R", &[("f", field)]);
        assert_fails(parse_with(&text, &[], Lenient), expected);
    }
    let conflict = parse_with(
        &record("A", &[("f", "'int'")]),
        &[record("A", &[])],
        Lenient,
    );
    assert_fails(conflict, "'A' has two different definitions");
}

#[test]
fn only_strict_parsing_validates_names_and_defaults() {
    for (name, field, expected) in [
        (
            "a-b.R",
            ("f", "'int'"),
            "'a-b' is not a valid part of a namespace",
        ),
        ("R", ("1f", "'int'"), "'1f' is not a valid field name"),
        (
            "R",
            ("f", "'int','default':2147483648"),
            "is not a valid int",
        ),
        (
            "R",
            ("f", "['null','long'],'default':1.0"),
            "is not a valid union",
        ),
        ("R", ("f", "'R','default':{}"), "is recursive"),
    ] {
        let text = record(name, &[field]);
        assert_fails(parse_with(&text, &[], Strict), expected);
        assert!(parse_with(&text, &[], Lenient).is_ok());
    }
    schema(&record("Größe", &[("f", "['null','long'],'default':1")]));
}

#[test]
fn schemas_that_expand_beyond_a_limit_are_rejected() {
    // Each record uses the next, so the canonical text nests all of them.
    let link = |at: usize| record(&format!("R{at}"), &[("f", &format!("'R{}'", at + 1))]);
    let chain: Vec<String> = (0..2000).map(link).chain([record("R2000", &[])]).collect();
    let chain = parse_with(&format!("[{}]", chain.join(",")), &[], Strict);
    assert_fails(chain, "nested more than 100 levels");

    let exponential = format!("[{}]", doubling_records(60, ",'default':{}").join(","));
    assert_fails(parse_with(&exponential, &[], Strict), "too large");
    let long_name = record(&"n".repeat(1025), &[]);
    assert_fails(
        parse_with(&long_name, &[], Lenient),
        "longer than 1024 bytes",
    );
}
