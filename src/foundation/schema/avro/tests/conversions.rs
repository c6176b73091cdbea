//! What doubtful input is stored as, and what is reported about it.

use super::support::{assert_fails, encode, json, logical, record, schema};
use crate::common::Input;
use crate::json::Json;
use crate::options::{DecodeOptions, EncodeOptions, JsonEncoding};
use crate::warnings::{Setting, Warnings};

/// Expands the short name of a type.
fn type_text(name: &str) -> String {
    let twin = |name| record(name, &[("n", "'long'")]);
    match name {
        "decimal" => "{'type':'bytes','logicalType':'decimal','precision':9,'scale':2}".into(),
        "big-decimal" => logical("bytes", name),
        "uuid" => logical("string", name),
        "uuid-default" => type_text("uuid") + ",'default':''",
        "date" | "time-millis" => logical("int", name),
        "millis" | "micros" => logical("long", &format!("timestamp-{name}")),
        "A" | "B" => twin(name),
        "Float" => record(name, &[("n", "'float'"), ("m", "'int'")]),
        "Double" => record(name, &[("n", "'double'"), ("m", "'string'")]),
        "Row" => record(name, &[("order_id", "'int','default':0")]),
        "Id" => record(name, &[("id", &type_text("uuid-default"))]),
        _ if name.contains(',') => format!(
            "[{}]",
            Vec::from_iter(name.split(',').map(type_text)).join(",")
        ),
        _ => format!("'{name}'"),
    }
}

/// Each line is `type | option | input | stored value, or nothing if refused | part of the message`.
fn check(input: Input, table: &str) {
    for line in json(table).trim().lines() {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [name, option, value, stored, message] = cells[..] else {
            panic!("{line}");
        };
        let mut options = EncodeOptions::from(input);
        match option {
            "" => {}
            "plain" => options.json = JsonEncoding::Plain,
            "avro" => options.json = JsonEncoding::Avro,
            "comma" => options.text.has_decimal_comma = true,
            "counts" => options.text.has_time_counts = true,
            "NULL" => options.text.null_markers.push(option.to_owned()),
            format => options.text.date_format = Some(format.parse().unwrap()),
        }
        let value = match input == Input::Json || name == "Row" {
            true => Json::parse(value).unwrap(),
            false => Json::String(value.to_owned()),
        };
        let parsed = schema(&record("R", &[("f", &type_text(name))]));
        let (mut warnings, mut out) = (Warnings::default(), Vec::new());
        let row = Json::Object(vec![("f".to_owned(), value)]);
        let (found, said) = match parsed.encode_with(&[], &row, &options, &mut warnings, &mut out) {
            Ok(()) => (
                parsed.decode(&[], &out).unwrap(),
                warnings.iter().map(ToString::to_string).collect(),
            ),
            Err(error) => (json("{'f':}"), error.to_string()),
        };
        assert_eq!(found, format!("{{\"f\":{stored}}}"), "{line}: {said}");
        assert!(said.contains(message), "{line}: {said}");
        assert_eq!(
            said.starts_with("field f"),
            !message.is_empty(),
            "{line}: {said}"
        );
    }
}

#[test]
fn text_in_a_decimal_is_never_silently_another_number() {
    let table = r"
        decimal     |       | 'N/A'      |        | write a missing value as null
        decimal     |       | '12,50'    |        | expected a decimal number
        decimal     |       | '$5'       |        | expected a decimal number
        decimal     |       | ''         |        | expected a decimal number
        decimal     |       | '12'       | 12.00  | read as a number
        decimal     | plain | '12'       | 12.00  |
        decimal     | avro  | '12'       | 125.94 | stored as 125.94
        decimal     |       | '\u0004â'  | 12.50  | stored as 12.50
        decimal     | plain | '\u0004â'  |        | expected a decimal number
        decimal     | avro  | '\u0004â'  | 12.50  |
        decimal     | avro  | '9.99'     |        | without quotes
        decimal     | avro  | 12.5       | 12.50  |
        decimal     | avro  | 'unknown'  |        | precision of 9
        big-decimal |       | 'N/A'      |        | expected a decimal number
        big-decimal | plain | '12.50'    | '\u0004\u0004â\u0004' |";
    check(Input::Json, table);
}

#[test]
fn common_mistakes_in_json_are_named() {
    let table = r"
        null,int     | | '12'                |                  | number without quotes
        null,boolean | | 'True'              |                  | true or false, without quotes
        null,double  | | 'None'              |                  | missing value as null
        millis       | | 'NaN'               |                  | missing value as null
        null,string  | | 'None'              | 'None'           | not as null
        uuid         | | '0b9d1c527e1a4c0e9a553f6f1d2e8b10' | '0b9d1c527e1a4c0e9a553f6f1d2e8b10' | Java reads only
        null,A       | | '{\'n\':1}'         |                  | encoded twice
        millis       | | 1706708700          | 1706708700       | looks like seconds
        micros       | | 1706708700000       | 1706708700000    | looks like milliseconds
        millis       | | 1706708700000       | 1706708700000    |
        date         | | 20240131            | 20240131         | the year 57385
        long         | | 9.1e15              | 9100000000000000 | lost precision
        float        | | 16777217            | 16777216.0       | is rounded
        float        | | 0.10000000149011612 | 0.1              |
        double       | | 0.10000000000000001 | 0.1              |
        double       | | 1e-999              | 0.0              | is rounded
        decimal      | | 0.30000000000000004 |                  | round it to 2
        Row          | | {'orderId':1}       |                  | it has 'order_id'";
    check(Input::Json, table);
}

#[test]
fn a_union_never_changes_its_branch_silently() {
    let table = "
        A,B              | | {'n':1,'@type':'B'}   | {'n':1,'@type':'B'} |
        A,B              | | {'n':1}               | {'n':1,'@type':'A'} | could also be 'B'
        A,B              | | {'n':1,'@type':'C'}   |                     | not one of [A, B]
        A                | | {'n':1,'@type':'B'}   |                     | no such field
        null,A           | | {'n':1,'@type':'A'}   | {'n':1}             |
        uuid,bytes       | | 'unknown'             |                     | not a uuid
        time-millis,long | | 90000000              |                     | not a time of day
        null,Id          | | {'id':''}             |                     | f.id: '' is not a uuid
        null,Id          | | {}                    | {'id':''}           | the default is stored
        Float,Double     | | {'n':16777217,'m':''} | {'n':16777217.0,'m':'','@type':'Double'} |";
    check(Input::Json, table);
}

#[test]
fn cells_are_read_in_the_notation_of_the_options() {
    let table = "
        long          |       | 12.0        | 12            |
        long          |       | 12.000      | 12            | not as thousands
        decimal       |       | 12.000      | 12.00         | not as thousands
        long          |       | 12.500      |               | enable the decimal comma
        long          | comma | 12.000      | 12000         |
        long          |       | 4.00638E+12 | 4006380000000 | exponent
        string,long   |       | 12E3        | 12000         | exponent
        string,double |       | 12E3        | 12000.0       | exponent
        double,long   |       | +7          | 7             |
        long,double   |       | 7.          | 7.0           |
        null,decimal  | comma | -1.234,5    | -1234.50      |
        string        | comma | 1,5         | '1,5'         | keeps its decimal comma
        string,double | comma | 1,5         | 1.5           |
        double        | comma | 1 234,5     | 1234.5        |
        double        | comma | 12.5        |               | only separates thousands
        double        | comma | 0.125       |               | only separates thousands
        double        |       | 1,234.5     | 1234.5        |
        double        |       | 1,234       |               | enable the decimal comma
        double        |       | -.          |               | expected a number
        null,boolean  |       | 1           | true          |
        boolean       |       | t           | true          |
        boolean       |       | No          | false         |
        boolean,string|       | 1           | '1'           |
        null,int      |       | NULL        |               | set it as a null marker
        null,string   |       | NULL        | 'NULL'        | set it as a null marker
        null,string   | NULL  | NULL        | null          |
        string        | NULL  | NULL        |               | has no null
        null,uuid     |       |             | null          |
        Row | | {'Order ID':'1'}                | {'order_id':1} |
        Row | | {'ORDER_ID':'1','order_id':'2'} |                | also given as
        Row | | {'other':''}                    |                | no such field";
    check(Input::Text, table);
}

#[test]
fn dates_in_cells_are_not_mistaken_for_counts() {
    let table = "
        string,date |          | 20240131               |               | set a date format
        date        |          | 240131                 |               | calendar date
        date        | %Y%m%d   | 20240131               | 19753         |
        date        |          | 45322                  | 45322         | 2094-02-01
        date        | counts   | 45322                  | 45322         |
        date        |          | 01/02/2024             |               | set a date format
        date        |          | 24-01-31               |               | set a date format
        date        | %d.%m.%Y | 31.1.2024              | 19753         |
        date        | %d.%m.%Y | 2024-01-31             | 19753         |
        date        | %d.%m.%Y | 31.01.24               |               | does not match
        date        | %d.%m.%Y | 31.01.2024 13:45       |               | has a time of day
        date        | %d-%b-%y | 31-Jan-24              | 19753         | two-digit year
        date        | %D %R    | 12/31/69               | 36524         | to 2069
        time-millis |          | 0930                   | 930           | since midnight
        time-millis |          | 9:30 PM                | 77400000      |
        time-millis |          | 23:59:60               |               | no valid time
        time-millis |          | 00:00:00.1239          | 123           | digits are dropped
        millis      |          | 2024-01-31 13:45:00+00 | 1706708700000 |
        millis      |          | 2024-01-31 13:45 UTC   | 1706708700000 |
        millis      |          | 2024-01-31 13:45:00    |               | needs a time zone
        millis      | %d.%m.%Y | 31.01.2024 13:45       | 1706708700000 | read as UTC
        millis      |          | 20240131134500         |               | calendar date
        millis      |          | 1706708700000000       |               | looks like microseconds
        millis      |          | 1706708700000          | 1706708700000 |
        millis | %m/%d/%Y %T.%f%z | 1/31/2024 14:45:00.5+01 | 1706708700500 |";
    check(Input::Text, table);
    for format in ["dd.MM.yyyy", "%d.%M.%Y", "%F %Z", "%F %"] {
        assert_fails(
            format.parse::<crate::text::DateFormat>(),
            "not a date format",
        );
    }
}

#[test]
fn validation_refuses_only_what_a_logical_type_forbids() {
    let check = |text: &str, writer: &str, value: &str, is_valid: bool| {
        let (parsed, payload) = (
            schema(text),
            encode(&schema(writer), value, Input::Json).unwrap(),
        );
        assert_eq!(parsed.validate(&[], &payload).is_ok(), is_valid, "{value}");
        assert!(
            parsed
                .validate_structure(&payload)
                .and(parsed.decode(&[], &payload))
                .is_ok()
        );
    };
    for (name, writer, value, is_valid) in [
        (
            "uuid",
            "'string'",
            "'0B9D1C52-7e1a-4c0e-9a55-3f6f1d2e8b10'",
            true,
        ),
        (
            "uuid",
            "'string'",
            "'0b9d1c52-7e1a-4c0e-9a55-3f6f1d2e8b1g'",
            false,
        ),
        ("time-millis", "'int'", "86399999", true),
        ("time-millis", "'int'", "86400000", false),
        ("time-millis", "'int'", "-1", false),
        ("millis", "'long'", "9223372036854775807", true),
        ("decimal", "'bytes'", "''", false),
        ("big-decimal", "'bytes'", "'12.5'", false),
    ] {
        check(&type_text(name), writer, value, is_valid);
    }
    let decimal = |it| {
        format!("{{'type':'fixed','name':'F','size':40,'logicalType':'decimal','precision':{it}}}")
    };
    for (digits, sign) in (1..80).flat_map(|it| [(it, ""), (it, "-")]) {
        let (text, writer) = (decimal(digits), decimal(90));
        check(
            &text,
            &writer,
            &format!("{sign}{}", "9".repeat(digits)),
            true,
        );
        check(&text, &writer, &format!("{sign}1e{digits}"), false);
    }
}

#[test]
fn warnings_and_decoded_json_are_bounded() {
    let names = Vec::from_iter((0..60).map(|it| format!("f{it}")));
    let fields = Vec::from_iter(names.iter().map(|it| (&**it, "['int','long']")));
    for (count, expected) in [(2, 2), (60, 51)] {
        let (parsed, mut warnings) = (schema(&record("R", &fields[..count])), Warnings::default());
        for payload in [[2, 2].repeat(count), [2, 4].repeat(count)] {
            (parsed.decode_with(&[], &payload, DecodeOptions::default(), &mut warnings)).unwrap();
        }
        assert_eq!(
            (warnings.len(), warnings[1].setting),
            (expected, Some(Setting::Exact))
        );
    }
    for (bytes_max, expected) in [(10, Err(true)), (61, Err(true)), (62, Ok(62))] {
        let options = DecodeOptions {
            is_exact: false,
            bytes_max,
        };
        let decoded =
            schema("'bytes'").decode_with(&[], &[0; 10], options, &mut Warnings::default());
        assert_eq!(
            decoded.map(|it| it.len()).map_err(|it| it.is_too_large()),
            expected
        );
    }
}

#[test]
fn only_the_order_of_properties_is_ignored_between_schemas() {
    let with = |properties: &str| schema(&record("R", &[("f", &format!("'int',{properties}"))]));
    assert!(with("'a':[1,2],'b':2").is_same(&with("'b':2,'a':[1,2]")));
    assert!(!with("'a':[1,2],'b':2").is_same(&with("'b':2,'a':[2,1]")));
    assert!(!with("'doc':'a'").is_same(&with("'doc':'b'")));
}
