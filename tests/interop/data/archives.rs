//! Tests the export file's formats and the handling of corruption.

use std::fs;

use crate::data::kit::{Broker, alone, assert_told, send, stdout, utf_16, varied};

/// An export in version 1 of the format, which every later version must read.
const VERSION_1: &str = include_str!("version-1.jsonl");

#[test]
fn a_version_1_export_is_imported_with_any_line_ending_or_byte_order_mark() {
    let broker = Broker::start();
    let windows = format!("\u{feff}{}", VERSION_1.replace('\n', "\r\n"));
    let forms = [
        VERSION_1.into(),
        utf_16(&windows, u16::to_le_bytes),
        windows.into_bytes(),
    ];
    for (at, export) in forms.iter().enumerate() {
        let imported = broker.json(&format!("topic import - --as t{at}"), export);
        let group = &imported["topics"][0]["groups"][0]["offsets"][0];
        assert_eq!(
            (&group["exported_offset"], &group["offset"]),
            (&2.into(), &1.into())
        );
        let read = broker.run(
            &format!("consume t{at} --exit-at-end --format %o/%d/%k/%v{{hex}}/%V/%h/%a,"),
            b"",
        );
        assert_eq!(
            read,
            "0/1700000000001/b/ff00/2/h=1,h=/4,1/1700000000002/c//-1//4,"
        );
    }
}

#[test]
fn import_check_detects_modified_bytes_and_truncation() {
    let export = VERSION_1.trim_end().as_bytes();
    // Test every seventh byte, and every byte of the last line's checksum.
    for at in (0..export.len()).filter(|at| at % 7 == 0 || at + 20 > export.len()) {
        let mut changed = export.to_vec();
        changed[at] ^= 1;
        assert_told(
            &alone("topic import - --check", &changed),
            1,
            "standard input: ",
        );
        assert_told(
            &alone("topic import - --check", &export[..at]),
            1,
            "standard input: ",
        );
    }
    let later = VERSION_1.replacen("\"version\":1", "\"version\":2,\"more\":1", 1);
    assert_told(
        &alone("topic import - --check", later.as_bytes()),
        1,
        "version 2, but this ottla supports version 1",
    );
    assert_told(
        &alone("topic import - --check", VERSION_1.repeat(2).as_bytes()),
        1,
        "unexpected data after",
    );
    assert_told(
        &alone("topic import - --check", b"{\"value\":\"a\"}\n"),
        1,
        "ottla produce --json",
    );
}

#[test]
fn import_reports_the_location_of_corruption_before_writing_anything() {
    let broker = Broker::start();
    broker.run("topic create t --partitions 1", b"");
    send(&broker.producer(&[]), "t", &varied(&[0], 2500));
    let export = String::from_utf8(broker.export("t")).unwrap();
    let lines: Vec<&str> = export.split_inclusive('\n').collect();
    let cases = [
        (
            lines[..lines.len() - 1].concat(),
            "the file is truncated: it ends after line 2505",
        ),
        (
            export[..export.len() - 100].to_owned(),
            "the file is truncated: it ends inside line 2505",
        ),
        (
            [&lines[..1500], &lines[1501..]].concat().concat(),
            "corrupt or was edited in lines 1004 to 2004",
        ),
        (
            export.replacen("\"partitions\":1", "\"partitions\":2", 1),
            "corrupt or was edited in lines 1 to 3",
        ),
    ];
    for (damaged, words) in cases {
        assert_told(
            &broker.attempt("topic import - --as copy", damaged.as_bytes()),
            1,
            words,
        );
    }
    assert!(!broker.has_topic("copy"));

    let records: String = lines
        .into_iter()
        .filter(|line| !line.starts_with("{\"ottla\":"))
        .collect();
    assert!(
        records == broker.run("consume t --exit-at-end --format json", b""),
        "records are as consume prints them"
    );
}

#[test]
fn export_compresses_by_file_extension_and_keeps_the_old_file_on_failure() {
    let broker = Broker::start();
    broker.run("produce t", b"one\ntwo\n");
    let directory = tempfile::tempdir().unwrap();
    for (name, magic) in [
        ("t.jsonl", &b"{\""[..]),
        ("t.gz", b"\x1f\x8b"),
        ("t.zst", b"\x28\xb5"),
    ] {
        let file = directory.path().join(name).display().to_string();
        broker.run(&format!("topic export t --output {file}"), b"");
        assert_told(
            &broker.attempt(&format!("topic export t missing --output {file}"), b""),
            4,
            "missing",
        );
        let bytes = fs::read(&file).unwrap();
        assert!(bytes.starts_with(magic), "{name}");
        assert!(
            stdout(alone(
                &format!("topic import {file} --check --format json"),
                b""
            ))
            .contains("\"records\": 2")
        );
        assert_told(
            &alone("topic import - --check", &bytes[..bytes.len() - 3]),
            1,
            "standard input: ",
        );
    }
    assert_eq!(
        fs::read_dir(&directory).unwrap().count(),
        3,
        "no partial file is left"
    );
}
