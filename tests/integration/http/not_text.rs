//! Every input path recognizes containers and headers that would become records.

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

#[test]
fn a_container_is_named_in_every_format_but_raw() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    let tar = [&[0; 257][..], b"ustar"].concat();
    for (input, name) in [
        (&b"\x1f\x8b\x08\0\n\x03"[..], "gzip"),
        (b"BZh91AY&SY\n\x03", "bzip2"),
        (b"\xfd7zXZ\0\n", "xz"),
        (b"PAR1\x15\x04\n", "Parquet"),
        (&tar, "tar"),
    ] {
        for (flags, expected) in [("", 0), ("--csv", 1), ("--json-values", 1)] {
            let (code, _, said) = preview(&broker, flags, input);
            assert!(code == expected && said.contains(name), "{flags}: {said}");
        }
        assert_eq!(preview(&broker, "--raw", input).2, "");
        for (format, expected) in [
            ("lines", format!(r#"{{"warnings": ["~{name}"]}}"#)),
            ("ndjson", format!(r#"error 400 {{"message": "~{name}"}}"#)),
            ("raw", r#"{"count": 1, "warnings": "-"}"#.to_owned()),
        ] {
            let line = format!("POST /v1/topics/t/records?format={format}");
            broker.gateway.send(&line, input).assert(&expected);
        }
    }
    assert!(preview(&broker, "", b"a\0b\0c\0\n\0").2.contains("UTF-16"));
}

#[test]
fn other_binary_input_is_reported_but_legacy_text_is_not() {
    let broker = Broker::start();
    for input in [&b"\x7fELF\x02\x01\x01\0"[..], b"x\x9c\x03\xff\n"] {
        assert!(preview(&broker, "", input).2.contains("binary file"));
    }
    assert_eq!(preview(&broker, "", b"Ren\xe9\n\x1b[0m\n").2, "");
    assert_eq!(preview(&broker, "-K \\0", b"key\0value\n").2, "");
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
