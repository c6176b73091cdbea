//! Every input path rejects what is not text, and recognizes headers that would become records.

use super::kit::Broker;
use crate::support::cli::ottla;

/// Previews input, and returns the exit code, the number of records and stderr.
fn preview(broker: &Broker, flags: &str, input: &[u8]) -> (i32, usize, String) {
    let line = format!("produce t --dry-run {flags}");
    let output = ottla(
        broker.process.address(),
        &Vec::from_iter(line.split_whitespace()),
        input,
    );
    let [out, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    (output.status.code().unwrap(), out.lines().count(), errors)
}

/// Inputs whose first line is valid in every format, and the error about the second.
const NOT_TEXT: [(&[u8], &str); 2] = [
    (b"\"a\"\n\"b\xff\"\n", " 2: the text is not valid UTF-8"),
    (b"\"a\"\n\"b\0\"\n", " 2: the text has a NUL byte"),
];

#[test]
fn produce_rejects_what_is_not_text_in_every_format_but_raw() {
    let broker = Broker::start();
    for (input, problem) in NOT_TEXT {
        for flags in ["", "--csv", "--json-values"] {
            let (code, _, said) = preview(&broker, flags, input);
            assert_eq!(code, 1, "{flags}: {said}");
            for part in [problem, "--encoding windows-1252", "--raw"] {
                assert!(said.contains(part), "{flags}: {said}");
            }
        }
        assert_eq!(preview(&broker, "--raw", input), (0, 2, String::new()));
    }
}

#[test]
fn produce_refuses_an_encoding_or_a_separator_that_it_would_not_apply_to_text() {
    let broker = Broker::start();
    for (flags, named) in [
        ("--file - --encoding windows-1252", "--encoding"),
        ("-K \\xa7 --encoding windows-1252", "--raw"),
        ("-K \\r", "--raw"),
    ] {
        let (code, _, said) = preview(&broker, flags, b"k\xa7v\n");
        assert!(code == 2 && said.contains(named), "{flags}: {said}");
    }
    assert_eq!(preview(&broker, "-K \\xa7 --raw", b"k\xa7v\n").0, 0);
}

#[test]
fn the_gateway_rejects_what_is_not_text_in_every_format_but_raw() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    let send = |format: &str, input: &[u8]| {
        let line = format!("POST /v1/topics/t/records?format={format}");
        broker.gateway.send(&line, input)
    };
    for (offset, (input, problem)) in (0..).zip(NOT_TEXT) {
        for format in ["lines", "csv", "ndjson", "json"] {
            for part in [problem, "encoding=windows-1252", "format=raw"] {
                send(format, input).assert(&format!(r#"error 400 {{"message": "~{part}"}}"#));
            }
        }
        send("raw", input).assert(r#"{"count": 1, "warnings": "-"}"#);
        assert_eq!(broker.values_at("t", offset), [input]);
    }
}

#[test]
fn the_gateway_decodes_lines_by_their_mark_or_their_named_encoding() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    for (offset, query, input) in [
        (0, "", &b"\xff\xfe\xe9\0\n\0b\0"[..]),
        (2, "&encoding=windows-1252", b"\xe9\nb"),
    ] {
        let line = format!("POST /v1/topics/t/records?format=lines{query}");
        broker.gateway.send(&line, input).assert(r#"{"count": 2}"#);
        assert_eq!(broker.values_at("t", offset), ["é", "b"].map(str::as_bytes));
    }
}

#[test]
fn following_the_advice_for_a_header_does_not_store_it() {
    let broker = Broker::start();
    for (table, advice) in [
        (
            ",name,score\n0,Ann,12\n",
            "--skip-lines 1 --columns row,name,score",
        ),
        (",row\n0,1\n", "--skip-lines 1 --columns column1,row"),
        ("a,b\n1,2,3\n", "--skip-lines 1 --columns row,a,b"),
        (
            "sep=;\na;a\n1;2\n",
            "--skip-lines 2 --columns a,column2 --separator ';'",
        ),
    ] {
        let (code, _, said) = preview(&broker, "--csv", table.as_bytes());
        assert!(code == 1 && said.contains(advice), "{said}");
        let flags = format!("--csv {}", advice.replace('\'', ""));
        let followed = preview(&broker, &flags, table.as_bytes());
        assert_eq!(followed, (0, 1, String::new()));
    }
}

#[test]
fn a_row_that_repeats_most_names_is_reported() {
    let broker = Broker::start();
    for (flags, table, warning) in [
        ("--columns b,a", "a,b\n1,2\n", "pass --skip-lines 1"),
        (
            "",
            "email\nx\nemail\n",
            "line 3: the row looks like the header",
        ),
        (
            "--columns row,name",
            ",name\n0,Ann\n",
            "pass --skip-lines 1",
        ),
        (
            "--columns first_name",
            "First Name\nAnn\n",
            "pass --skip-lines 1",
        ),
        (
            "",
            "a,b,c\n1,2,3\nA,B,C\n",
            "line 3: the row looks like the header",
        ),
    ] {
        let (code, records, said) = preview(&broker, &format!("--csv {flags}"), table.as_bytes());
        assert!(
            (code, records) == (0, 2) && said.contains(warning),
            "{said}"
        );
    }
    assert_eq!(
        preview(&broker, "--csv --columns level,error", b"warn,error\n").2,
        ""
    );
    let grades = b"student,a,b,c\nAnn,A,B,A\na,,,\n";
    assert_eq!(preview(&broker, "--csv", grades).2, "");
}
