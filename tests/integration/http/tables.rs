//! The same table gives the same records through `ottla produce` and through the gateway. The
//! samples are bytes here, because git and editors change the line endings of files.

use std::io::{Seek as _, Write as _};
use std::process::Output;

use bytes::Bytes;
use serde_json::{Value, json};

use super::kit::{Broker, framed};
use crate::support::cli;

/// The subjects and their types. Each has its position, from 1, as its id.
const SCHEMAS: [(&str, &str, &str); 8] = [
    (
        "avro",
        "AVRO",
        r#"{"type":"record","name":"Sale","fields":[{"name":"id","type":"long"},{"name":"name","type":"string"},
            {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
            {"name":"day","type":["null",{"type":"int","logicalType":"date"}]}]}"#,
    ),
    (
        "proto",
        "PROTOBUF",
        r#"syntax = "proto3"; message Sale { int32 id = 1; string name = 2; double price = 3; string day = 4; }"#,
    ),
    (
        "json",
        "JSON",
        r#"{"type":"object","properties":{"id":{"type":"integer"},"price":{"type":"number"},"day":{"type":["string","null"]}}}"#,
    ),
    ("union", "AVRO", r#"["string","long"]"#),
    ("long", "AVRO", r#""long""#),
    ("date", "AVRO", r#"{"type":"int","logicalType":"date"}"#),
    ("code", "JSON", r#"{"type":["string","integer"]}"#),
    ("list", "AVRO", r#"{"type":"array","items":"int"}"#),
];

/// What one way of loading stored, and its warnings or its error.
#[derive(Debug)]
struct Outcome {
    records: Vec<(Option<Bytes>, Bytes)>,
    message: String,
}

struct Loader {
    broker: Broker,
    end_offset: i64,
}

impl Loader {
    fn start() -> Self {
        let broker = Broker::start();
        broker.topic("t", 1, &[]);
        for (id, (subject, schema_type, text)) in (1..).zip(SCHEMAS) {
            let body = json!({"schema": text, "schemaType": schema_type}).to_string();
            let response = broker
                .registry
                .send(&format!("POST /subjects/{subject}/versions"), body);
            response.assert(&format!(r#"{{"id": {id}}}"#));
        }
        Self {
            broker,
            end_offset: 0,
        }
    }

    /// Runs `ottla produce` with the flags that correspond to a query.
    fn produce(&self, topic: &str, query: &str, input: &[u8]) -> Output {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(input).unwrap();
        file.rewind().unwrap();
        let options = query
            .split('&')
            .filter(|it| !["", "rules=cli"].contains(it));
        cli::command(self.broker.process.address(), &["produce", topic])
            .args(options.map(|it| format!("--{}", it.replace('_', "-"))))
            .stdin(file)
            .output()
            .unwrap()
    }

    /// Loads a table with the CLI and then with the gateway.
    fn load(&mut self, query: &str, table: &[u8]) -> [Outcome; 2] {
        let output = self.produce("t", &format!("csv&{query}"), table);
        let by_cli = self.outcome(
            output.status.success(),
            String::from_utf8(output.stderr).unwrap(),
        );

        let line = format!("POST /v1/topics/t/records?{}", query.replace('%', "%25"));
        let response = self.broker.gateway.typed("text/csv").send(&line, table);
        let body: Value = response.body.parse().unwrap();
        let texts = body["warnings"]
            .as_array()
            .into_iter()
            .flatten()
            .chain([&body["message"]]);
        [
            by_cli,
            self.outcome(
                response.status == 200,
                texts.filter_map(Value::as_str).collect(),
            ),
        ]
    }

    fn outcome(&mut self, is_success: bool, message: String) -> Outcome {
        let topic = self.broker.gateway.get("/v1/topics/t").assert(r#""*""#);
        let mut records = Vec::new();
        while topic["partitions"][0]["end_offset"] != self.end_offset {
            for record in self.broker.batch_at("t", self.end_offset) {
                self.end_offset += 1;
                records.push((record.key, record.value.unwrap()));
            }
        }
        assert_eq!(is_success, !records.is_empty(), "{message}");
        Outcome { records, message }
    }
}

#[test]
fn a_table_gives_the_same_records_however_it_was_saved_and_loaded() {
    let unicode =
        "\u{feff}id\tname\tprice\tday\r\n7\tMüller\t1234.5\t1/31/2024\r\n8\t\"O\"\"Neil\"\t2\t\r\n";
    let unicode: Vec<u8> = unicode.encode_utf16().flat_map(u16::to_le_bytes).collect();
    // The origin, the options for the table and for its cells, and the file.
    let samples: [(&str, &str, &str, &[u8]); 6] = [
        (
            "Excel's CSV UTF-8",
            "",
            "",
            "\u{feff}id,name,price,day\r\n7,Müller,1234.5,2024-01-31\r\n8,\"O\"\"Neil\",2,\r\n"
                .as_bytes(),
        ),
        (
            "Excel's CSV in Germany",
            "encoding=windows-1252",
            "decimal_comma&date_format=%d.%m.%Y",
            b"id;name;price;day\r\n7;M\xfcller;1.234,50;31.01.2024\r\n8;\"O\"\"Neil\";2;\r\n",
        ),
        ("Excel's Unicode Text", "", "date_format=%m/%d/%Y", &unicode),
        (
            "a database dump",
            "separator=pipe&columns=id,name,price,day&null=NULL",
            "time_counts",
            "7|Müller|1234.50|19753\n8|O\"Neil|2.00|NULL\n".as_bytes(),
        ),
        (
            "a report from an old Mac",
            "skip_lines=1&rules=cli",
            "",
            "Sales\rsep=;\rid;name;price;day;\r7;Müller;1234.5;2024-01-31;\r8;O\"Neil;2;;\r"
                .as_bytes(),
        ),
        (
            "typed by hand",
            "trim&null=n/a",
            "",
            "id, name, price, day\n\n7, \"Müller\", 1234.5, 2024-01-31\n8, O\"Neil, 2, n/a"
                .as_bytes(),
        ),
    ];
    // The bytes with which each first value starts.
    let expected = [
        ("", r#"{"id":"7","name":"Müller","price":"1"#.into()),
        (
            "avro",
            framed(1, b"\x0e\x0eM\xc3\xbcller\x06\x01\xe2\x3a\x02\xd2\xb4\x02"),
        ),
        (
            "proto",
            framed(
                2,
                b"\0\x08\x07\x12\x07M\xc3\xbcller\x19\0\0\0\0\0\x4a\x93\x40",
            ),
        ),
        (
            "json",
            framed(3, r#"{"id":7,"name":"Müller","price":1234.5"#.as_bytes()),
        ),
    ];
    let mut loader = Loader::start();
    for (origin, layout, notation, table) in samples {
        for (subject, start) in &expected {
            let query = match *subject {
                "" => format!("key_field=id&{layout}"),
                _ => format!("key_field=id&{layout}&schema={subject}&{notation}"),
            };
            let [by_cli, by_gateway] = loader.load(&query, table);
            let context = format!("{origin}, {query}: {by_cli:?} {by_gateway:?}");
            // Only the Avro schema declares a date.
            let keeps_date = query.contains("date_format") && *subject != "avro";
            for message in [&by_cli.message, &by_gateway.message] {
                assert_eq!(message.contains("stored as it is"), keeps_date, "{context}");
                assert_eq!(
                    message.lines().count(),
                    usize::from(keeps_date),
                    "{context}"
                );
            }
            assert_eq!(by_cli.records, by_gateway.records, "{context}");
            let keys: Vec<_> = by_cli
                .records
                .iter()
                .map(|it| it.0.clone().unwrap())
                .collect();
            assert!(
                keys == ["7", "8"] && by_cli.records[0].1.starts_with(start),
                "{context}"
            );
        }
    }
}

#[test]
fn errors_and_warnings_name_the_line_the_field_and_the_option() {
    // The options, the third line, whether it is stored, and parts of the message.
    let cases: [(&str, &[u8], bool, &[&str]); 11] = [
        (
            "schema=avro&date_format=%d.%m.%Y",
            b"2;31.01.2024;1;",
            true,
            &["field name", "stored as it is"],
        ),
        (
            "key_field=id&key_schema=code&rules=cli",
            b"12E3;b;1;",
            true,
            &["key", "12E3"],
        ),
        (
            "",
            b"2;M\xfcller;1;",
            false,
            &["not valid UTF-8", "windows-1252"],
        ),
        ("", b"2;b;1;;x", false, &["5 cells", "--skip-lines"]),
        ("schema=avro", b"2;b;N/A;", false, &["field price", "N/A"]),
        (
            "schema=proto",
            b"2;b;1,5;",
            false,
            &["field price", "--decimal-comma"],
        ),
        (
            "schema=avro",
            b"2;b;1;31.01.2024",
            false,
            &["field day", "--date-format"],
        ),
        (
            "schema=avro",
            b"2;b;1;45322",
            true,
            &["field day", "--time-counts"],
        ),
        ("schema=json", b"12.000;b;1;", true, &["field id", "12.000"]),
        (
            "key_field=id&key_schema=long",
            b"12.000;b;1;",
            true,
            &["key", "12.000"],
        ),
        (
            "key_field=day&key_schema=date",
            b"2;b;1;20240131",
            false,
            &["key", "20240131"],
        ),
    ];
    let mut loader = Loader::start();
    for (query, row, is_stored, parts) in cases {
        let table = [b"id;name;price;day\n1;a;1;2024-01-31\n", row].concat();
        let [by_cli, by_gateway] = loader.load(query, &table);
        assert_eq!(by_cli.records, by_gateway.records, "{query}");
        assert_eq!(!by_cli.records.is_empty(), is_stored, "{by_cli:?}");
        for part in parts.iter().chain(&[" 3: "]) {
            let parameter = part
                .strip_prefix("--")
                .map(|it| format!("parameter {}", it.replace('-', "_")));
            assert!(by_cli.message.contains(part), "{part}: {by_cli:?}");
            assert!(
                by_gateway
                    .message
                    .contains(parameter.as_deref().unwrap_or(part)),
                "{part}: {by_gateway:?}"
            );
        }
    }
}

#[test]
fn where_the_gateway_has_always_differed_it_warns_and_offers_the_clis_rules() {
    // The options, the table, and the gateway's last key and value in version 0.2.0.
    let cases = [
        (
            "key_field=a",
            "a,b\n,2",
            Some(Vec::new()),
            r#"{"a":"","b":"2"}"#,
        ),
        (
            "key_field=a&key_schema=union",
            "a,b\n42,2",
            Some(framed(4, b"\0\x0442")),
            r#"{"a":"42","b":"2"}"#,
        ),
        ("", "a, b\n1,2", None, r#"{"a":"1"," b":"2"}"#),
        ("", "a,b\n1,2\n,", None, r#"{"a":"","b":""}"#),
        ("", ",b\n0,2", None, r#"{"":"0","b":"2"}"#),
        ("", "a,b;c\n1,2;3", None, r#"{"a":"1","b;c":"2;3"}"#),
        ("", "a\",b;c\n1,2", None, r#"{"a\"":"1","b;c":"2"}"#),
        ("", "a\n1;2", None, r#"{"a":"1;2"}"#),
        ("", "a,b\n1, \"2\"", None, r#"{"a":"1","b":" \"2\""}"#),
    ];
    let mut loader = Loader::start();
    for (query, table, key, value) in cases {
        let [by_cli, by_gateway] = loader.load(query, table.as_bytes());
        assert_eq!(
            by_gateway.records.last(),
            Some(&(key.map(Bytes::from), value.into())),
            "{table}"
        );
        assert_ne!(by_cli.records, by_gateway.records, "{table}");
        assert!(
            by_gateway.message.contains("the parameter"),
            "{by_gateway:?}"
        );

        let [_, by_gateway] = loader.load(&format!("{query}&rules=cli"), table.as_bytes());
        assert_eq!(by_cli.records, by_gateway.records, "{table}");
    }
}

#[test]
fn doubtful_or_malformed_json_lines_are_explained() {
    let loader = Loader::start();
    let line = "POST /v1/topics/t/records?format=ndjson&key_field=id&key_schema=long";
    for (body, cause) in [
        (&br#"{"id":"12.000"}"#[..], "read as a JSON number"),
        (b"[\n{}\n]", "one whole value on each line"),
        (b"{\0}\0", "NUL byte"),
        (b"\"M\xfcller\"", "not valid UTF-8"),
        (b"```json\n{}", "code fence"),
    ] {
        let response = loader.broker.gateway.send(line, body);
        assert!(response.body.contains(cause), "{}", response.body);
    }
}

#[test]
fn nested_keys_edited_records_and_split_arrays_are_not_silently_misread() {
    let loader = Loader::start();
    let keyed = "json_values&key_field=c.id&key_schema=json";
    for (query, input, expected) in [
        (keyed, r#"{"c":{"id":7}}"#, r#""key":{"id":7}"#),
        (keyed, r#"{"c.id":7}"#, r#""key":{"c.id":"7"}"#),
        ("json", r#"{"value":"a","value_decoded":1}"#, "are ignored"),
        ("json_values&schema=list", "[1,2]", "of each element"),
    ] {
        let output = loader.produce("t", &format!("dry_run&{query}"), input.as_bytes());
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(printed.contains(expected), "{printed}");
    }
}

#[test]
fn a_dry_run_shows_the_stored_values_and_creates_nothing() {
    let loader = Loader::start();
    let expected = r#"{"key":7,"key_schema_id":5,"value":{"id":7,"name":"a","price":1.50,"day":19753},"value_schema_id":1}"#;
    for (flags, format, query, input) in [
        (
            "csv",
            "csv",
            "key_field=id&decimal_comma",
            "id;name;price;day\n7;a;1,5;2024-01-31",
        ),
        (
            "",
            "ndjson",
            "key=7&json_encoding=plain",
            r#"{"id":7,"name":"a","price":"1.5","day":"2024-01-31"}"#,
        ),
    ] {
        let query = format!("dry_run&schema=avro&key_schema=long&{query}");
        let output = loader.produce("new", &format!("{flags}&{query}"), input.as_bytes());
        assert_eq!(
            output.stdout.trim_ascii(),
            expected.as_bytes(),
            "{output:?}"
        );

        let line = format!("POST /v1/topics/new/records?create&format={format}&{query}");
        loader.broker.gateway.send(&line, input).assert(&format!(
            r#"{{"count": 1, "batches": [], "records": [{expected}], "warnings": "-"}}"#
        ));
    }
    loader
        .broker
        .gateway
        .run(r#"GET /v1/topics -> {"topics": ["t"]}"#);
}
