//! Exit code 0 means that the work was done, also if the output is a closed pipe or a full disk.

#![cfg(target_os = "linux")]

use std::fs::File;
use std::io::{self, Write};
use std::process::Stdio;
use std::time::Duration;

use crate::support::cli::{command, output_text};
use crate::support::cluster::{Cluster, eventually};
use crate::support::process::lines;
use crate::support::server::Server;

fn closed_pipe() -> Stdio {
    let (reader, mut writer) = io::pipe().unwrap();
    drop(reader);
    // A process that another test is starting may still have the read end.
    while writer.write_all(b"-").is_ok() {}
    writer.into()
}

fn full_disk() -> Stdio {
    File::options()
        .write(true)
        .open("/dev/full")
        .unwrap()
        .into()
}

/// Each command has its usual exit code, that with a closed stdout, and that with a full stdout.
/// `NEW` is another name in each run.
const COMMANDS: &[(&str, [i32; 3])] = &[
    ("--help", [0, 0, 1]),
    ("version", [0, 0, 1]),
    ("config check /dev/null", [0, 0, 1]),
    ("cluster status", [0, 0, 1]),
    ("cluster status --exit-when-healthy", [0, 0, 1]),
    ("broker list", [0, 0, 1]),
    ("topic describe jobs", [0, 0, 1]),
    ("group describe billing --format json", [0, 0, 1]),
    ("queue describe jobs", [0, 0, 1]),
    ("partition reassignments --watch", [0, 0, 1]),
    ("schema list", [0, 0, 1]),
    ("consume jobs --exit-at-end --offset 2020-01-01", [0, 0, 1]),
    ("topic create NEW", [0, 0, 1]),
    ("topic alter NEW --set retention.ms=30", [0, 0, 0]),
    ("topic trim NEW --before end", [0, 0, 1]),
    ("topic delete NEW --format json", [0, 0, 1]),
    ("topic describe NEW", [4, 4, 4]),
    ("topic create NEW -r 3 --format json", [1, 1, 1]),
    (
        "topic create NEW -c retention.ms=soon --format json",
        [1, 1, 1],
    ),
    ("topic delete missing --format json", [4, 4, 1]),
    ("topic trim jobs --before 1000 --format json", [1, 1, 1]),
    ("topic list --unknown", [2, 2, 2]),
    ("config check /nonexistent", [2, 2, 2]),
    ("topic export jobs", [0, 1, 1]),
    ("group export billing", [0, 1, 1]),
    ("schema export", [0, 1, 1]),
    ("schema get names", [0, 1, 1]),
    ("user set NEW", [0, 1, 1]),
    ("completion bash", [0, 1, 1]),
];

#[test]
fn the_exit_code_is_the_result_of_the_work() {
    let server = Server::start_with(|config| config.groups.initial_rebalance_delay_ms = 0);
    let ok = |line: &str, input: &str| {
        output_text(
            server.address(),
            &Vec::from_iter(line.split(' ')),
            input.as_bytes(),
        )
    };
    let exit = |line: &str, stdout: Stdio, stderr: Stdio| {
        let mut command = command(server.address(), &Vec::from_iter(line.split(' ')));
        command
            .stdout(stdout)
            .stderr(stderr)
            .status()
            .unwrap()
            .code()
    };
    ok("queue create jobs", "");
    ok("produce jobs", "first\n");
    ok("group reset billing --topics jobs --to 0 --apply", "");
    ok("schema register names --type avro", r#""string""#);

    for (line, expected) in COMMANDS {
        let seen = [
            exit(&line.replace("NEW", "a"), Stdio::null(), full_disk()),
            exit(&line.replace("NEW", "b"), closed_pipe(), closed_pipe()),
            exit(&line.replace("NEW", "c"), full_disk(), closed_pipe()),
        ];
        assert_eq!(seen, expected.map(Some), "{line}");
    }

    for line in [
        "cluster status --watch --format json",
        "consume jobs --group billing",
        "consume jobs --queue jobs",
    ] {
        assert_eq!(exit(line, closed_pipe(), closed_pipe()), Some(0), "{line}");
        assert_eq!(exit(line, full_disk(), full_disk()), Some(1), "{line}");
    }
    assert_eq!(
        ok("consume jobs --group billing --exit-at-end", ""),
        "first\n"
    );
    assert_eq!(
        ok("consume jobs --queue jobs --num 1 --exit-at-end", ""),
        "first\n"
    );
}

#[test]
fn nothing_is_settled_or_committed_if_stdout_is_not_writable() {
    let server = Server::start_with(|config| config.groups.initial_rebalance_delay_ms = 0);
    let ok = |line: &str, input: &[u8]| {
        output_text(server.address(), &Vec::from_iter(line.split(' ')), input)
    };
    let exit = |line: &str, redirection: &str| {
        let ottla = command(server.address(), &[]);
        let output = std::process::Command::new("sh")
            .args(["-c", &format!("exec \"$0\" {line} {redirection}")])
            .arg(ottla.get_program())
            .env_remove("OTTLA_PROFILE")
            .envs(ottla.get_envs().filter_map(|(key, it)| Some((key, it?))))
            .output();
        output.unwrap().status.code()
    };
    let assert_refused = |line: &str| {
        for unwritable in [">&-", "1< /dev/null"] {
            assert_eq!(exit(line, unwritable), Some(1), "{line} {unwritable}");
        }
    };
    ok("queue create jobs", b"");
    ok("produce jobs", b"first\nsecond\nthird\n");

    for line in [
        "consume jobs --queue jobs --num 1",
        "consume jobs --group billing --num 1",
    ] {
        assert_refused(line);
        // The second is open for reading too, like Python's `subprocess.DEVNULL`.
        for discard in ["> /dev/null", "1<> /dev/null"] {
            assert_eq!(exit(line, discard), Some(0), "{line} {discard}");
        }
        assert_eq!(ok(line, b""), "third\n", "{line}");
    }
    for line in [
        "user set alice",
        "topic export jobs",
        "group export billing",
    ] {
        assert_refused(line);
    }
    assert!(!ok("user list", b"").contains("alice"));
}

#[test]
fn a_closed_pipe_does_not_end_the_wait_for_a_drain() {
    let cluster = Cluster::start(|_| Vec::new());
    let address = cluster.broker(1).address();
    let ottla = |line: &str| command(address, &Vec::from_iter(line.split(' ')));
    eventually(
        "all brokers accept replicas",
        || {
            ottla("topic create orders -r 3 --dry-run")
                .output()
                .unwrap()
        },
        |it| it.status.success(),
    );
    output_text(
        address,
        &["topic", "create", "orders", "--partitions", "3", "-r", "1"],
        b"",
    );

    let drain = || ottla("cluster drain 3 --wait");
    let unread = drain().stdout(closed_pipe()).output().unwrap();
    assert!(unread.status.success(), "{unread:?}");
    // If a replica were left, a second wait would report it first.
    let again = drain().output().unwrap();
    assert_eq!(again.stdout, b"broker 3 is empty\n", "{again:?}");
}

#[test]
fn a_dry_run_says_that_a_closed_pipe_ended_its_check() {
    let input = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(input.path(), "value\n".repeat(5000)).unwrap();
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(["produce", "orders", "--dry-run"])
        .stdin(input.reopen().unwrap())
        .stdout(closed_pipe())
        .output()
        .unwrap();
    let has_notice = String::from_utf8_lossy(&output.stderr).contains("not checked");
    assert!(output.status.success() && has_notice, "{output:?}");
}

#[test]
fn a_broker_starts_although_its_log_cannot_be_written() {
    let data = tempfile::tempdir().unwrap();
    let mut broker = std::process::Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(["serve", "--listen", "127.0.0.1:0", "--data-dir"])
        .arg(data.path())
        .envs(["ADMIN", "REGISTRY", "GATEWAY"].map(|port| (format!("OTTLA_{port}_LISTEN"), "")))
        .stdout(Stdio::piped())
        .stderr(full_disk())
        .spawn()
        .unwrap();
    let ready = lines(broker.stdout.take().unwrap()).recv_timeout(Duration::from_secs(120));
    broker.kill().unwrap();
    broker.wait().unwrap();
    assert!(ready.unwrap().contains(" ready "));
}
