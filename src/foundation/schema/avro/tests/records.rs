//! Encoding and decoding.

use super::support::{
    assert_fails, doubling_records, encode, json, logical, parse_with, record, schema,
};
use crate::common::Input;
use crate::common::Strictness::Lenient;

const DECIMAL: &str = "{'type':'bytes','logicalType':'decimal','precision':30,'scale':2}";
const TEXT_OR_MAP: &str = "['string',{'type':'map','values':'string'}]";

#[track_caller]
fn assert_converts(text: &str, input: Input, value: &str, expected: &str) {
    let parsed = schema(text);
    let payload = encode(&parsed, value, input).unwrap();
    assert_eq!(parsed.decode(&[], &payload), Ok(json(expected)));
}

#[test]
fn values_have_the_bytes_of_the_specification() {
    let fixed = "{'type':'fixed','name':'F','size':3,'logicalType':'decimal','precision':4}";
    let price = record("R", &[("f", DECIMAL)]);
    let cases: [(&str, &str, &[u8]); 13] = [
        ("'long'", "-65", &[0x81, 1]),
        ("'int'", "-2147483648", &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        ("'float'", "0.1", &[0xcd, 0xcc, 0xcc, 0x3d]),
        ("'float'", "'-Infinity'", &[0, 0, 0x80, 0xff]),
        ("['null','string']", "'é'", &[2, 4, 0xc3, 0xa9]),
        ("['bytes']", "'é'", &[0, 2, 0xe9]),
        ("'bytes'", "'é'", &[0xe9]),
        (
            "{'type':'array','items':'long'}",
            "[3,27]",
            &[4, 6, 0x36, 0],
        ),
        (
            "{'type':'map','values':'boolean'}",
            "{'a':true}",
            &[2, 2, b'a', 1, 0],
        ),
        (&price, "{'f':1.28}", &[4, 0, 0x80]),
        (&price, "{'f':-1.28}", &[2, 0x80]),
        (&price, "{'f':0.00}", &[2, 0]),
        (fixed, "-256", &[0xff, 0xff, 0]),
    ];
    for (text, value, payload) in cases {
        let parsed = schema(text);
        assert_eq!(encode(&parsed, value, Input::Json).as_deref(), Ok(payload));
        assert_eq!(parsed.decode(&[], payload), Ok(json(value)));
    }
    let blocks = schema("{'type':'array','items':'int'}").decode(&[], &[1, 2, 6, 2, 8, 0]);
    assert_eq!(blocks.as_deref(), Ok("[3,4]"));
}

#[test]
fn a_union_accepts_wrapped_values_and_chooses_the_branch_that_loses_nothing() {
    let records = format!(
        "[{},{}]",
        record("A", &[("x", "'int'")]),
        record("n.B", &[("x", "'double'")])
    );
    for (text, value, expected) in [
        ("['float','long']", "9007199254740993", "9007199254740993"),
        ("['float','double']", "0.123456789012", "0.123456789012"),
        ("['int','double']", "{'double':1}", "1.0"),
        ("['null','int']", "1e3", "1000"),
        (&records, "{'x':1.5}", "{'x':1.5,'@type':'n.B'}"),
        (&records, "{'n.B':{'x':1}}", "{'x':1.0,'@type':'n.B'}"),
        (TEXT_OR_MAP, "{'string':'x'}", "'x'"),
        (TEXT_OR_MAP, "{'map':'x'}", "{'map':{'map':'x'}}"),
        (TEXT_OR_MAP, "{'map':{'a':'x'}}", "{'a':'x'}"),
        (
            TEXT_OR_MAP,
            "{'map':{'string':'x'}}",
            "{'map':{'string':'x'}}",
        ),
    ] {
        assert_converts(text, Input::Json, value, expected);
    }
}

#[test]
fn defaults_are_applied_and_errors_name_the_field() {
    let item = record(
        "I",
        &[("n", "'int'"), ("d", &format!("{DECIMAL},'default':'1'"))],
    );
    let text = record(
        "R",
        &[(
            "items",
            &format!("['null',{{'type':'array','items':{item}}}]"),
        )],
    );
    assert_converts(
        &text,
        Input::Json,
        "{'items':[{'n':1}]}",
        "{'items':[{'n':1,'d':0.49}]}",
    );
    for (item, expected) in [
        ("{}", "field items[0].n: it is missing"),
        (
            "{'n':1,'m':2}",
            "field items[0].m: the schema has no such field",
        ),
        ("{'n':'1'}", "field items[0].n: expected int, but found '1'"),
        ("{'n':2147483648}", "is not a 32-bit integer"),
        ("{'n':1.5}", "is not a 32-bit integer"),
        ("{'n':1,'d':0.001}", "does not fit a decimal"),
        ("{'n':1,'d':1e999999999999}", "does not fit a decimal"),
    ] {
        let value = format!("{{'items':[{item}]}}");
        assert_fails(encode(&schema(&text), &value, Input::Json), expected);
    }
}

#[test]
fn dates_and_times_may_be_text() {
    for (underlying, name, value, expected) in [
        ("int", "date", "'2024-03-01'", "19783"),
        ("int", "time-millis", "'00:01:02.5'", "62500"),
        (
            "long",
            "timestamp-millis",
            "'2000-01-01T01:00:00.1239+01:00'",
            "946684800123",
        ),
        (
            "long",
            "timestamp-nanos",
            "'1969-12-31T23:59:59.5Z'",
            "-500000000",
        ),
        (
            "long",
            "local-timestamp-micros",
            "'1970-01-01 00:00:01'",
            "1000000",
        ),
    ] {
        assert_converts(&logical(underlying, name), Input::Json, value, expected);
    }
    let timestamp = schema(&logical("long", "timestamp-nanos"));
    for (value, expected) in [
        ("'2023-02-29T00:00:00Z'", "is not a day of the calendar"),
        ("'2023-01-01T00:00:00'", "needs a time zone offset"),
        ("'9999-01-01T00:00:00Z'", "outside the range"),
    ] {
        assert_fails(encode(&timestamp, value, Input::Json), expected);
    }
}

#[test]
fn the_strings_of_a_row_are_converted_to_the_types_of_their_fields() {
    let row = |field: &str| record("R", &[("f", field)]);
    for (field, cell, expected) in [
        ("'string'", "12", "'12'"),
        ("['null','string']", "", "''"),
        ("['null','string']", "null", "'null'"),
        ("['int','null'],'default':5", "", "null"),
        ("'int','default':5", "", "5"),
        ("'int'", "007", "7"),
        ("'boolean'", "TRUE", "true"),
        ("['string','long']", "12", "12"),
        ("['string','long']", "012", "'012'"),
        ("['null','double']", ".5", "0.5"),
        (
            DECIMAL,
            "+1234567890123456789012.5",
            "1234567890123456789012.50",
        ),
        ("{'type':'array','items':'int'}", "[1, 2]", "[1,2]"),
        (&logical("int", "date"), "1970-01-02", "1"),
    ] {
        let (value, expected) = (format!("{{'f':'{cell}'}}"), format!("{{'f':{expected}}}"));
        assert_converts(&row(field), Input::Text, &value, &expected);
    }
    for (field, value, expected) in [
        ("'int'", "{'f':''}", "field f: expected an integer"),
        (DECIMAL, "{'f':'1,50'}", "field f: expected a number"),
        (
            "{'type':'array','items':'int'}",
            "{'f':'[1'}",
            "field f: invalid JSON",
        ),
    ] {
        assert_fails(encode(&schema(&row(field)), value, Input::Text), expected);
    }
}

#[test]
fn malformed_payloads_are_rejected_with_the_field() {
    const HUGE: &[u8] = &[0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    let cases: [(&str, &[u8], &str); 11] = [
        ("'string'", HUGE, "field f: the payload ends too early"),
        ("'string'", &[1], "the length -1 is invalid"),
        ("'string'", &[2, 0xff], "not UTF-8"),
        (
            "'int'",
            &[0xff, 0xff, 0xff, 0xff, 0x1f],
            "more than 32 bits",
        ),
        ("'long'", &[0x80; 11], "more than 64 bits"),
        ("'boolean'", &[2], "2 is not a boolean"),
        ("'boolean'", &[1, 1], "the value ends after 1 of"),
        ("['null']", &[2], "not one of the 1 union branches"),
        (
            "{'type':'array','items':'int'}",
            HUGE,
            "field f[0]: the payload ends",
        ),
        (
            "{'type':'array','items':'int'}",
            &[1, 4, 2, 0],
            "a block declares 2 bytes",
        ),
        (
            "{'type':'array','items':'null'}",
            HUGE,
            "too many values that occupy no bytes",
        ),
    ];
    for (field, payload, expected) in cases {
        let parsed = schema(&record("R", &[("f", field)]));
        assert_fails(parsed.validate(&[], payload), expected);
        assert_fails(parsed.decode(&[], payload), expected);
    }
}

#[test]
fn deep_and_exponential_records_are_rejected() {
    let list = schema(&record("L", &[("next", "['null','L']")]));
    let payload = |links| [vec![2; links], vec![0]].concat();
    let deepest = list.decode(&[], &payload(99)).unwrap();
    assert_eq!(encode(&list, &deepest, Input::Json), Ok(payload(99)));
    assert_fails(list.validate(&[], &payload(100)), "nested more than 100");

    let endless = parse_with(&record("R", &[("f", "'R','default':{}")]), &[], Lenient).unwrap();
    assert_fails(endless.validate(&[], &[]), "nested more than 100");
    assert_fails(encode(&endless, "{}", Input::Json), "nested more than 100");

    let wide = parse_with("'R60'", &doubling_records(60, ",'default':{}"), Lenient).unwrap();
    assert_fails(wide.validate(&[], &[]), "too many values");
    assert_fails(encode(&wide, "{}", Input::Json), "too complex");
}

#[test]
fn nested_unions_of_similar_records_are_encoded_within_the_limit() {
    // A trial of the first branch fails only after it has encoded everything below it.
    let branch = |name, tag| record(name, &[("next", "['null','A','B']"), ("tag", tag)]);
    let text = format!("[{},{}]", branch("A", "'int'"), branch("B", "'string'"));
    let nested = |tag| {
        format!(
            "{}null{}",
            "{'next':".repeat(90),
            format!(",'tag':{tag}}}").repeat(90)
        )
    };
    assert_converts(
        &text,
        Input::Json,
        &nested("'b'"),
        &nested("'b','@type':'B'"),
    );
    assert_fails(
        encode(&schema(&text), &nested("true"), Input::Json),
        "expected int",
    );
}
