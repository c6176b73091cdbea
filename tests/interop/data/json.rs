//! `ottla produce --json` and `--json-values`.

use std::io::Write;

use serde_json::{Value, json};

use crate::data::kit::{
    Broker, CODECS, PATIENCE, alone, assert_told, preview, send, utf_16, varied,
};
use crate::support::{cli, process};

#[test]
fn consume_json_output_round_trips_as_lines_or_an_array_with_each_codec() {
    let broker = Broker::start();
    broker.run(
        &format!("topic create source {} --partitions 3", CODECS.join(" ")),
        b"",
    );
    let records = varied(&[0, 2], 100);
    send(&broker.producer(&[]), "source", &records);
    let lines = broker.run("consume source --exit-at-end --format json", b"");
    let all: Value = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .collect();
    let windows = utf_16(
        &format!("\u{feff}{all:#}\n").replace('\n', "\r\n"),
        u16::to_le_bytes,
    );
    let one_after_another: String = all
        .as_array()
        .unwrap()
        .iter()
        .map(|it| format!("{it:#}\n"))
        .collect();
    let inputs = [
        lines.into(),
        all.to_string().into(),
        format!("{all:#}").into(),
        windows,
        one_after_another.into(),
    ];
    for (codec, input) in CODECS.into_iter().zip(inputs) {
        broker.run(
            &format!("produce {codec} --json --keep-partitions --compression {codec}"),
            &input,
        );
        assert_eq!(broker.read(codec), records, "{codec}");
    }
}

#[test]
fn flags_control_partitions_and_timestamps_and_header_names_may_be_binary() {
    let broker = Broker::with_retention("86400000");
    broker.run("topic create t old --partitions 3", b"");
    let header = json!({"name": "\u{fffd}", "name_base64": "/w==", "value": null});
    let record =
        json!({"key": "foobar", "value": "v", "partition": 7, "timestamp": 5, "headers": [header]})
            .to_string();
    assert_told(
        &broker.attempt("produce t --json --keep-partitions", record.as_bytes()),
        4,
        "has no partition 7: it has 3; run `ottla topic add-partitions t --total N`",
    );
    assert_told(
        &broker.attempt("produce old --json", record.as_bytes()),
        0,
        "line 1 is older than the topic's retention",
    );
    broker.run(
        "produce t --json --new-timestamps --header more=1",
        record.as_bytes(),
    );
    let read = broker.json("consume t --exit-at-end", b"");
    assert_eq!(
        read["partition"],
        (-790_332_482 & 0x7fff_ffff) % 3,
        "as the Java client hashes the key"
    );
    assert_eq!(
        read["headers"],
        json!([header, {"name": "more", "value": "1"}])
    );
    assert!(read["timestamp"].as_i64().unwrap() > 1_700_000_000_000);
}

#[test]
fn invalid_json_writes_nothing_from_a_file_and_only_earlier_records_from_a_pipe() {
    let broker = Broker::start();
    let input = b"{\"value\":\"a\"}\n{\"value\":\"b\"}\n{\"value\":3}\n{\"value\":\"d\"}\n";
    assert_told(
        &broker.attempt("produce t --json", input),
        1,
        "line 3: invalid type: integer `3`",
    );
    assert!(!broker.has_topic("t"));
    broker.run("topic create t", b"");
    let piped = |more: &[&str]| {
        cli::ottla(
            broker.0.address(),
            &[&["produce", "t", "--json"], more].concat(),
            input,
        )
    };
    assert_told(
        &piped(&["--transactional-id", "load"]),
        1,
        "the transaction is aborted",
    );
    assert_told(&piped(&[]), 1, "records written before the error: 2");
    assert_eq!(
        broker.run("consume t --exit-at-end --read-committed", b""),
        "a\nb\n"
    );
}

#[test]
fn the_reported_record_count_matches_the_stored_records_after_a_partition_error() {
    let broker = Broker::start();
    broker.run(
        "topic create t --partitions 3 --config cleanup.policy=compact",
        b"",
    );
    // A compacted topic refuses the first record, which has no key.
    let input =
        br#"{"partition":0,"value":"a"} {"partition":1,"key":"k","value":"b"} {"partition":2,"key":"k","value":"c"}"#;
    let output = broker.attempt("produce t --json --keep-partitions --format json", input);
    assert_told(&output, 1, "partition 0");
    let stored = broker.run("consume t --exit-at-end", b"").lines().count();
    assert_eq!(
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["records"],
        stored
    );
}

#[test]
fn array_elements_are_produced_before_the_array_is_closed() {
    let broker = Broker::start();
    broker.run("topic create t", b"");
    let mut producer = cli::command(broker.0.address(), &["produce", "t", "--json-values"])
        .spawn()
        .unwrap();
    let mut input = producer.stdin.take().unwrap();
    input.write_all(b"[\n  {\"a\": 1}").unwrap();
    let mut consumer = cli::command(broker.0.address(), &["consume", "t", "--num", "1"])
        .spawn()
        .unwrap();
    assert_eq!(
        process::lines(consumer.stdout.take().unwrap())
            .recv_timeout(PATIENCE)
            .unwrap(),
        r#"{"a":1}"#
    );
    assert!(consumer.wait().unwrap().success());
    drop(input);
    assert_told(
        &producer.wait_with_output().unwrap(),
        1,
        "the input is truncated",
    );
}

#[test]
fn a_large_record_starts_a_new_batch_rather_than_exceed_the_size_limit() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 1", b"");
    let input = format!(
        "\"{}\"\n\"{}\"\n",
        "a".repeat(200_000),
        "b".repeat(1_000_000)
    );
    broker.run("produce t --json-values", input.as_bytes());
    assert_eq!(
        broker.run("consume t --exit-at-end --format %V,", b""),
        "200002,1000002,"
    );
}

#[test]
fn json_values_preserve_digits_escapes_and_field_order() {
    let input = r#"[ {"z": 1.10, "id": 18446744073709551615, "a": [1e400, " \" \u00fc\\"]},
                     {"id": "007", "in": {"id": 2}}, {"id": null} ]"#;
    let expected = [
        (
            Some("18446744073709551615"),
            r#"{"z":1.10,"id":18446744073709551615,"a":[1e400," \" \u00fc\\"]}"#,
        ),
        (Some("007"), r#"{"id":"007","in":{"id":2}}"#),
        (None, r#"{"id":null}"#),
    ];
    let expected = expected.map(|(key, value)| (key.map(str::to_owned), value.to_owned()));
    assert_eq!(
        preview("--json-values --key-field id", input.as_bytes()),
        expected
    );
    let values = |input: &[u8]| {
        preview("--json-values", input)
            .into_iter()
            .map(|(_, it)| it)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        values(b"[1,-2.50,null,\"a\",[3]]"),
        ["1", "-2.50", "null", "\"a\"", "[3]"]
    );
    assert_eq!(
        values(b"\xef\xbb\xbf{\"key\":\"k\"}\r\n\r\n7\r{}"),
        [r#"{"key":"k"}"#, "7", "{}"]
    );
    assert_told(
        &alone("produce t --dry-run --json-values", b" [ ]\n"),
        0,
        "no records",
    );
    assert_told(
        &alone(
            "produce t --dry-run --json-values",
            b"{\"items\": [{}, {}]}",
        ),
        0,
        "a single object",
    );
}

#[test]
fn invalid_or_ambiguous_json_is_rejected_with_its_line_number() {
    let key = "--json-values --key-field id";
    let cases: [(&str, &[u8], &str); 20] = [
        (
            "--json",
            b"{\"id\":1,\"value\":\"a\"}",
            "line 1: unknown field `id`",
        ),
        (
            "--json",
            b"{\"value\":{\"a\":1}}",
            "--json-values for any other JSON",
        ),
        (
            "--json",
            b"[{\"value\":null},\n{\"key\":\"k\"}]",
            "line 2, element 2: `value` is missing",
        ),
        (
            "--json",
            b"{\"value\":\"a\",\"value\":\"b\"}",
            "duplicate field `value`",
        ),
        (
            "--json",
            b"{\"value\":\"a\",\"value_base64\":\"YQ==\"}",
            "both `value` and `value_base64`",
        ),
        ("--json", b"{\"value_base64\":\"a b\"}", "is not base64"),
        ("--json", b"{\"value\":\"\\ud800\"}", "line 1"),
        (
            "--json",
            b"[[\"k\",null,\"v\"]]",
            "a record must be a JSON object",
        ),
        (
            "--json --keep-partitions",
            b"{\"value\":\"a\"}",
            "`partition` is missing",
        ),
        (
            "--json-values",
            b"{\"a\":1\n{\"a\":2}\n",
            "line 2, column 1: expected `,` or `}`, in the value that starts on line 1",
        ),
        (
            "--json-values",
            b"[1,2]\n[3,4]\n",
            "line 2, column 1: unexpected input after the array",
        ),
        (
            "--json-values",
            b"[{},\r\n{},\r\n]",
            "line 3, column 1: trailing comma",
        ),
        (
            "--json-values",
            b"[{}\n{}]",
            "line 2, column 1: expected `,` or `]`",
        ),
        (
            "--json-values",
            b"{}\n{\"a\":",
            "line 2: the input is truncated: it ends inside",
        ),
        ("--json-values", b"2024-01-01", "expected a JSON value"),
        (
            "--json-values",
            "{\u{201c}a\u{201d}:1}".as_bytes(),
            "typographic quote",
        ),
        (
            "--json-values",
            b"{}\n\"M\xfcller\"",
            "line 2: the text is not valid UTF-8",
        ),
        (
            key,
            b"{\"id\":1}\n{\"Id\":2}",
            "line 2: the field `id` of --key-field is missing",
        ),
        (
            key,
            b"{\"id\":123456789012345678901234567890}",
            "an integer of at most 64 bits",
        ),
        (key, b"{\"id\":1,\"id\":2}", "twice"),
    ];
    for (flags, input, words) in cases {
        assert_told(
            &alone(&format!("produce t --dry-run {flags}"), input),
            1,
            words,
        );
    }
    assert_told(
        &alone("produce t --json --key-field id", b""),
        2,
        "--key-field needs --json-values or --csv",
    );
    assert_told(
        &alone("produce t --json --csv", b""),
        2,
        "cannot be used with",
    );
}
