//! `ottla produce --csv`. The samples are written as bytes here, since git and editors change line
//! ends in files.

use serde_json::{Value, json};

use crate::data::kit::{Broker, alone, assert_told, preview, utf_16};

const TABLE: &str =
    "id,name,price,note\n007,Müller,\"1,50 €\",\n1e3,\"O\"\"Neil\",,\"two\nlines\"\n";
/// The sample table as German Excel saves it as "CSV": Windows-1252, semicolons, CR LF between rows
/// and LF inside a cell.
const EXCEL_GERMAN: &[u8] =
    b"id;name;price;note\r\n007;M\xfcller;1,50 \x80;\r\n1e3;\"O\"\"Neil\";;\"two\nlines\"\r\n";

fn table() -> Vec<(Option<String>, String)> {
    let rows = [
        (
            "007",
            r#"{"id":"007","name":"Müller","price":"1,50 €","note":""}"#,
        ),
        (
            "1e3",
            r#"{"id":"1e3","name":"O\"Neil","price":"","note":"two\nlines"}"#,
        ),
    ];
    rows.map(|(key, value)| (Some(key.to_owned()), value.to_owned()))
        .into()
}

/// The table with another separator and another end of rows.
fn saved(separator: &str, end: &str) -> String {
    let text = TABLE.replace("1,50", "1#50").replace("two\n", "two~");
    text.replace(',', separator)
        .replace('\n', end)
        .replace('#', ",")
        .replace('~', "\n")
}

#[test]
fn csv_parses_identically_across_encodings_separators_and_line_endings() {
    let marked = |text: String| format!("\u{feff}{text}");
    let samples: [(&str, &str, Vec<u8>); 17] = [
        ("plain", "", TABLE.into()),
        ("Excel's CSV UTF-8", "", marked(saved(",", "\r\n")).into()),
        (
            "Excel's CSV in Germany",
            "--encoding windows-1252",
            EXCEL_GERMAN.into(),
        ),
        (
            "Excel's Unicode Text",
            "",
            utf_16(&marked(saved("\t", "\r\n")), u16::to_le_bytes),
        ),
        (
            "UTF-16, big end first",
            "",
            utf_16(&marked(saved(";", "\n")), u16::to_be_bytes),
        ),
        (
            "UTF-16 without a mark",
            "--encoding utf-16le",
            utf_16(TABLE, u16::to_le_bytes),
        ),
        (
            "a mark that the flag contradicts",
            "--encoding windows-1252",
            marked(TABLE.into()).into(),
        ),
        ("an old Mac's line ends", "", saved(",", "\r").into()),
        ("line ends converted twice", "", saved("|", "\r\r\n").into()),
        ("no end of the last line", "", TABLE.trim_end().into()),
        (
            "a sep= line",
            "",
            marked(format!("sep=^\r\n{}", saved("^", "\r\n"))).into(),
        ),
        (
            "a named separator",
            "--separator :",
            saved(":", "\n").into(),
        ),
        ("empty rows", "", format!("\n,,,\n{TABLE},,,\n\n").into()),
        ("empty columns", "", saved(",", ",,\r\n").into()),
        (
            "a title",
            "--skip-lines 2",
            format!("Sales \"2026\n\n{TABLE}").into(),
        ),
        (
            "no header",
            "--columns id,name,price,note",
            TABLE.split_once('\n').unwrap().1.into(),
        ),
        ("spaces around cells", "--trim", saved(" , ", "\n").into()),
    ];
    for (name, flags, bytes) in samples {
        assert_eq!(
            preview(&format!("--csv --key-field id {flags}"), &bytes),
            table(),
            "{name}"
        );
    }
}

#[test]
fn csv_rows_are_produced_with_their_keys() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 1", b"");
    broker.run(
        "produce t --csv --key-column ID --encoding cp1252",
        EXCEL_GERMAN,
    );
    let text = |bytes: Option<Vec<u8>>| bytes.map(|bytes| String::from_utf8(bytes).unwrap());
    let read = broker
        .read("t")
        .remove(&0)
        .unwrap()
        .into_iter()
        .map(|it| (text(it.key), text(it.value).unwrap()));
    assert_eq!(read.collect::<Vec<_>>(), table());
}

/// The input is longer than one read, so characters and line ends lie across reads.
#[test]
fn output_of_the_csv_crate_is_parsed_correctly() {
    let pieces = [
        "", " ", "\"", ",", ";", "\t", "\r\n", "\n", "\r", "007", "ü", "😀", "\\",
    ];
    let cells = pieces.iter().flat_map(|a| {
        pieces
            .iter()
            .flat_map(move |b| pieces.map(|c| format!("{a}{b}{c}")))
    });
    let rows: Vec<[String; 3]> = cells
        .enumerate()
        .map(|(at, cell)| [cell.clone(), format!("{at:020}"), cell])
        .collect();
    let expected: Vec<Value> = rows
        .iter()
        .map(|[a, b, c]| json!({"a": a, "b": b, "c": c}))
        .collect();
    for (separator, style) in [
        (b',', csv::QuoteStyle::Necessary),
        (b'\t', csv::QuoteStyle::Always),
    ] {
        let mut builder = csv::WriterBuilder::new();
        let mut writer = builder
            .delimiter(separator)
            .quote_style(style)
            .terminator(csv::Terminator::CRLF)
            .from_writer(Vec::new());
        writer.write_record(["a", "b", "c"]).unwrap();
        rows.iter()
            .for_each(|row| writer.write_record(row).unwrap());
        let text = String::from_utf8(writer.into_inner().unwrap()).unwrap();
        for bytes in [
            utf_16(&format!("\u{feff}{text}"), u16::to_le_bytes),
            text.into_bytes(),
        ] {
            assert!(bytes.len() > 64 << 10);
            let read = preview("--csv", &bytes)
                .into_iter()
                .map(|(_, it)| serde_json::from_str::<Value>(&it).unwrap());
            assert_eq!(read.collect::<Vec<_>>(), expected);
        }
    }
}

#[test]
fn invalid_or_ambiguous_csv_is_rejected_with_its_line_number() {
    let cases: [(&str, &[u8], &str); 22] = [
        (
            "",
            EXCEL_GERMAN,
            "line 2: the text is not valid UTF-8: correct the line",
        ),
        (
            "",
            b"a,b\r1,2\r\xfc,3",
            "line 3: the text is not valid UTF-8",
        ),
        ("", b"a,b\n1,\xc3", "line 2: the text is not valid UTF-8"),
        ("", b"a\0,\0b\0\n\0", "line 1: the text has a NUL byte"),
        (
            "",
            b"\xff\xfea\0\n\0\x00\xd8a\0",
            "line 2: the text is not valid UTF-16LE",
        ),
        ("", b"PK\x03\x04\x14\0", "line 1: the text has a NUL byte"),
        (
            "",
            b"name;price, net\nx;1,5\n",
            "line 1: each of `;` `,` could be the separator",
        ),
        (
            "",
            b"a,b\n\"x\ny\",2\n1,2,3\n",
            "line 4: the row has 3 cells, but the header in line 1 has 2",
        ),
        (
            "",
            b"name,price,note\nx,1,5,\n",
            "line 2: the row has 4 cells",
        ),
        ("", b"a,b\r\n1\r\n", "line 2: the row has 1 cell, but"),
        ("", b"a,b,a\n1,2,3\n", "the header in line 1 has `a` twice"),
        ("", b"Sales\na,b\n1,2\n", "--skip-lines to skip a title"),
        (
            "",
            b"Sales,,\na,b,c\n",
            "line 2: cell 2 has a value, but no name",
        ),
        (
            "",
            b"a,b\n1,\"x\n2,y\n",
            "line 2: a quote is opened and never closed",
        ),
        (
            "",
            b"a,b\n1,\"x\n2,\"y\"\n",
            "line 3: `y` follows the closing quote of cell 2 of the row that starts on line 2",
        ),
        (
            "",
            b"a,b\n1,\"x \\\"y\\\"\"\n",
            "a quote inside a quoted cell must be doubled",
        ),
        (
            "",
            b"a,b\n1, \"x\"\n",
            "line 2: cell 2 has a space before its quote",
        ),
        (
            "",
            b"a,b\n1,2\n\xef\xbb\xbfa,b\n3,4\n",
            "line 3: the row repeats the header",
        ),
        (
            "",
            b"\"a\",\"b\"\n1,2\n\xef\xbb\xbf\"a\",\"b\"\n3,4\n",
            "line 3: the row repeats the header",
        ),
        (
            "--skip-lines 1 --columns a,b",
            b"\"x\ny\",z\n1,2\n",
            "--skip-lines ends inside quotes",
        ),
        (
            "--skip-lines 1 --columns a,b",
            b"sep=;\nx;y\n1;2\n",
            "--skip-lines ends at the `sep=` line",
        ),
        (
            "--key-field no",
            b"id,b\n",
            "no column `no` for the key, only `id` `b`",
        ),
    ];
    for (flags, input, words) in cases {
        assert_told(
            &alone(&format!("produce t --dry-run --csv {flags}"), input),
            1,
            words,
        );
    }
}

#[test]
fn valid_but_suspicious_csv_input_is_reported_on_stderr() {
    let cases: [(&str, &[u8], &str); 5] = [
        ("", b"4711,Smith\n4712,Jones\n", "has `4711` as a name"),
        ("", b"a b\n1 2\n", "names one column"),
        ("", b"a, b\n1, 2\n", "spaces in cells are kept"),
        ("", b"a,b\n1,2\n,\n", "empty rows skipped: 1"),
        (
            "--key-field a",
            b"a,b\n1,2\n,3\n",
            "without a key because `a` is empty: 1 of 2",
        ),
    ];
    for (flags, input, words) in cases {
        assert_told(
            &alone(&format!("produce t --dry-run --csv {flags}"), input),
            0,
            words,
        );
    }
}
