//! `ottla produce` and `ottla consume` as users run them: arguments, piped input, and every way to
//! leave a group.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ExitStatus};

use ottla_log::disk::mem_disk::MemDisk;
use rustix::process::{Pid, Signal, kill_process};

use crate::apis::kit::Server;
use crate::support::cli::{command, ottla, output_text};

const USAGE: i32 = 2;

/// Key and value of every record of a topic.
fn records(server: &Server, topic: &str) -> Vec<String> {
    let text = output_text(
        server.address(),
        &["consume", topic, "--exit-at-end", "--format", r"%K:%k=%v\n"],
        b"",
    );
    text.lines().map(ToOwned::to_owned).collect()
}

#[test]
fn the_key_separator_supports_escape_sequences() {
    let server = Server::start();
    for (topic, separator, line) in [
        ("tab", r"\t", "k\tv:w\n"),
        ("unit", r"\x1f", "k\x1fv:w\n"),
        ("pipe", r"\|", "k\\|v:w\n"),
    ] {
        output_text(
            server.address(),
            &["produce", topic, "-K", separator],
            line.as_bytes(),
        );
        assert_eq!(records(&server, topic), ["1:k=v:w"], "{separator}");
    }
}

#[test]
fn a_key_separator_missing_from_every_line_is_an_error() {
    let server = Server::start();
    let missed = ottla(
        server.address(),
        &["produce", "spaces", "-K", r"\t"],
        b"k v\nk w\n",
    );
    let message = String::from_utf8(missed.stderr).unwrap();
    assert_eq!(missed.status.code(), Some(USAGE), "{message}");
    assert!(
        message.contains(r"ottla: no line has the separator `\t` of --key-separator: "),
        "{message}"
    );
    let one_has = ottla(
        server.address(),
        &["produce", "some", "-K", ":"],
        b"no key\nk:v\n",
    );
    assert!(one_has.status.success(), "{one_has:?}");
    assert_eq!(records(&server, "some"), ["-1:=no key", "1:k=v"]);
    assert!(
        ottla(server.address(), &["produce", "some", "-K", ":"], b"")
            .status
            .success(),
        "nothing in, nothing missed"
    );
    assert_eq!(
        ottla(
            server.address(),
            &["produce", "some", "-K", r"\n"],
            b"k\nv\n"
        )
        .status
        .code(),
        Some(USAGE)
    );
}

#[test]
fn produce_strips_bom_and_crlf_unless_raw() {
    let server = Server::start();
    output_text(
        server.address(),
        &["produce", "windows", "-K", ":"],
        b"\xef\xbb\xbfa:1\nb:2\r\xef\xbb\xbfc:3\r\n",
    );
    assert_eq!(records(&server, "windows"), ["1:a=1", "1:b=2", "1:c=3"]);
    output_text(
        server.address(),
        &["produce", "bytes", "--raw"],
        b"\xef\xbb\xbfa\r\n",
    );
    assert_eq!(
        output_text(server.address(), &["consume", "bytes", "-e"], b""),
        "\u{feff}a\r\n"
    );
}

#[test]
fn raw_lines_keep_bytes_that_are_not_text() {
    let server = Server::start();
    let input = b"\xff\xfea\0\r\n\x1f\x8b\n";
    output_text(server.address(), &["produce", "bytes", "--raw"], input);
    let consumed = ottla(server.address(), &["consume", "bytes", "-e"], b"");
    assert_eq!(consumed.stdout, input);

    let both = ["produce", "bytes", "--raw", "--encoding", "utf-16le"];
    assert_eq!(
        ottla(server.address(), &both, b"").status.code(),
        Some(USAGE)
    );
}

#[test]
fn lines_are_decoded_by_their_mark_or_their_named_encoding() {
    let server = Server::start();
    let wide = |text: &str, unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    };
    let (marked, unmarked) = ("\u{feff}é\r\nb\r\n", "é\nb\n");
    for (topic, flags, input) in [
        ("little", "", wide(marked, u16::to_le_bytes)),
        ("big", "", wide(marked, u16::to_be_bytes)),
        (
            "unmarked",
            "--encoding utf-16le",
            wide(unmarked, u16::to_le_bytes),
        ),
        ("legacy", "--encoding windows-1252", b"\xe9\nb\n".to_vec()),
    ] {
        let mut arguments = vec!["produce", topic];
        arguments.extend(flags.split_whitespace());
        output_text(server.address(), &arguments, &input);
        assert_eq!(records(&server, topic), ["-1:=é", "-1:=b"], "{topic}");
    }
}

#[test]
fn a_nul_is_allowed_as_the_key_separator() {
    let server = Server::start();
    output_text(server.address(), &["produce", "t", "-K", r"\0"], b"k\0v\n");
    assert_eq!(records(&server, "t"), ["1:k=v"]);
}

#[test]
fn an_invalid_line_stops_a_pipe_there_and_a_file_before_its_first_line() {
    let server = Server::start();
    let piped = ottla(server.address(), &["produce", "t"], b"a\nb\xff\nc\n");
    assert_eq!(piped.status.code(), Some(1), "{piped:?}");
    assert_eq!(records(&server, "t"), ["-1:=a"]);

    // The invalid line is far beyond the first read.
    let file = tempfile::NamedTempFile::new().unwrap();
    let valid = "line\n".repeat(50_000);
    std::fs::write(file.path(), [valid.as_bytes(), b"\xff\n"].concat()).unwrap();
    let refused = command(server.address(), &["produce", "t"])
        .stdin(File::open(file.path()).unwrap())
        .output()
        .unwrap();
    let message = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1), "{message}");
    assert!(message.contains("line 50001: "), "{message}");
    assert_eq!(records(&server, "t"), ["-1:=a"]);
}

/// A consumer process in the group `desk`, and its output.
struct ConsumeProcess {
    process: Child,
    lines: BufReader<std::process::ChildStdout>,
}

impl ConsumeProcess {
    fn start(server: &Server, topic: &str) -> Self {
        let args = ["consume", topic, "--group", "desk", "--timeout", "60"];
        let mut process = command(server.address(), &args).spawn().unwrap();
        let lines = BufReader::with_capacity(1, process.stdout.take().unwrap());
        Self { process, lines }
    }

    fn expect(&mut self, lines: &[&str]) {
        for expected in lines {
            let mut line = String::new();
            self.lines.read_line(&mut line).unwrap();
            assert_eq!(line.trim_end(), *expected);
        }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Waits for the consumer to exit and returns its status and unread output.
    fn end(self) -> (ExitStatus, String) {
        let Self { process, mut lines } = self;
        let mut rest = String::new();
        lines.read_to_string(&mut rest).unwrap();
        let output = process.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
        (output.status, rest)
    }
}

/// The group's committed offset of partition 0. The group must have no members.
fn committed(server: &Server) -> i64 {
    let text = output_text(
        server.address(),
        &["group", "describe", "desk", "--format", "json"],
        b"",
    );
    let described: serde_json::Value = serde_json::from_str(&text).unwrap();
    let group = &described["groups"][0];
    assert_eq!(group["members"], serde_json::json!([]), "it has left");
    group["offsets"][0]["committed"].as_i64().unwrap()
}

fn server() -> Server {
    Server::start_with(|config| {
        config.topics.retention_ms = None;
        config.groups.initial_rebalance_delay_ms = 0;
    })
}

#[test]
fn consume_commits_printed_records_and_leaves_the_group_when_stdout_closes() {
    let server = server();
    output_text(server.address(), &["produce", "orders"], b"1\n2\n3\n");
    let mut reading = ConsumeProcess::start(&server, "orders");
    reading.expect(&["1", "2", "3"]);
    // The consumer must detect the closed pipe without writing to it again.
    let ConsumeProcess { mut process, lines } = reading;
    drop(lines);
    assert!(process.wait().unwrap().success());
    assert_eq!(committed(&server), 3);
}

#[test]
fn consume_commits_printed_records_and_leaves_the_group_on_sigterm_or_sigint() {
    let server = server();
    output_text(server.address(), &["produce", "orders"], b"1\n2\n3\n");
    for (signal, expected) in [
        (Signal::TERM, ["1", "2", "3"]),
        (Signal::INT, ["4", "5", "6"]),
    ] {
        let mut reading = ConsumeProcess::start(&server, "orders");
        reading.expect(&expected);
        reading.signal(signal);
        assert_eq!(reading.end().1, "");
        assert_eq!(committed(&server), expected[2].parse::<i64>().unwrap());
        output_text(server.address(), &["produce", "orders"], b"4\n5\n6\n");
    }
}

#[test]
fn consume_with_a_blocked_stdout_commits_only_the_records_written_to_the_pipe() {
    let server = server();
    let all: String = (0..1_000)
        .map(|number| format!("{number:01000}\n"))
        .collect();
    output_text(server.address(), &["produce", "orders"], all.as_bytes());
    let mut reading = ConsumeProcess::start(&server, "orders");
    reading.expect(&[&all[..1_000]]);
    reading.signal(Signal::TERM);
    let (_, rest) = reading.end();
    let printed = 1 + rest.matches('\n').count();
    assert!(printed < 1_000, "a pipe does not hold them all");
    assert_eq!(committed(&server), i64::try_from(printed).unwrap());
}

#[test]
fn a_group_consumer_survives_a_broker_restart() {
    let disk = MemDisk::inline();
    let start = |port: u16| {
        let server = Server::start_page_cache_with(&disk, "boot", |config| {
            config.kafka.listen.port = port;
            config.groups.initial_rebalance_delay_ms = 0;
        });
        server.unwrap()
    };
    let server = start(0);
    let port = server.address().port();
    output_text(server.address(), &["produce", "orders"], b"1\n2\n");
    let mut reading = ConsumeProcess::start(&server, "orders");
    reading.expect(&["1", "2"]);
    drop(server);
    let server = start(port);
    output_text(server.address(), &["produce", "orders"], b"3\n4\n");
    reading.expect(&["3", "4"]);
    reading.signal(Signal::TERM);
    assert_eq!(reading.end().1, "");
    assert_eq!(committed(&server), 4);
}
