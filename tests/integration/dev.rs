//! `ottla dev` as a developer uses it: the real binary, its brokers, and what it leaves behind.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::cli;
use crate::support::process::lines;

const PATIENCE: Duration = Duration::from_secs(120);
/// The offsets of a broker's two other ports from its client port.
const PORT_OFFSETS: [u16; 2] = [100, 552];

/// A running `ottla dev` that is ready.
struct Dev {
    process: Child,
    port: u16,
    /// The brokers' process ids.
    pids: Vec<i32>,
    home: tempfile::TempDir,
}

impl Dev {
    /// Starts `number` brokers on free ports, and waits until they are ready.
    fn start(number: u16, arguments: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("tmp")).unwrap();
        Self::start_in(home, number, arguments)
    }

    fn start_in(home: tempfile::TempDir, number: u16, arguments: &[&str]) -> Self {
        // Another process may bind a port before the broker does. In that case, retry with other
        // ports.
        for port in free_ports(number).take(10) {
            let mut process = command(&home, number, port, arguments).spawn().unwrap();
            let said = lines(process.stdout.take().unwrap());
            let mut pids = Vec::new();
            while let Ok(line) = said.recv_timeout(PATIENCE) {
                let mut words = line.split_whitespace();
                if words.next().is_some_and(|word| word.starts_with("broker-"))
                    && words.next() == Some("pid")
                {
                    pids.push(words.next().unwrap().parse().unwrap());
                }
                if line.ends_with("Ctrl-C stops everything.") {
                    assert_eq!(pids.len(), usize::from(number));
                    return Self {
                        process,
                        port,
                        pids,
                        home,
                    };
                }
            }
            process.kill().unwrap();
            process.wait().unwrap();
            let logged = fs::read_to_string(home.path().join("stderr")).unwrap();
            assert!(
                logged.contains("in use"),
                "the cluster is not ready:\n{logged}"
            );
        }
        panic!("another process always takes our ports");
    }

    fn logged(&self) -> String {
        fs::read_to_string(self.home.path().join("stderr")).unwrap()
    }

    fn address(&self, broker: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port + broker - 1).into()
    }

    /// Runs an `ottla` command against that broker.
    fn ottla(&self, broker: u16, arguments: &[&str], input: &str) -> Output {
        cli::ottla(self.address(broker), arguments, input.as_bytes())
    }

    /// The output of a command that must succeed.
    fn said(&self, broker: u16, arguments: &[&str], input: &str) -> String {
        let output = self.ottla(broker, arguments, input);
        assert!(
            output.status.success(),
            "{arguments:?} at broker {broker}: {output:?}\n{}",
            self.logged()
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// A topic's records, as a client of that broker reads them, sorted.
    fn read(&self, broker: u16, topic: &str) -> Vec<String> {
        let text = self.said(
            broker,
            &["consume", topic, "--offset", "start", "--exit-at-end"],
            "",
        );
        let mut records: Vec<String> = text.lines().map(ToOwned::to_owned).collect();
        records.sort();
        records
    }

    /// Waits until that broker's `cluster status` is as expected, and returns the command's exit
    /// code.
    fn status(&self, broker: u16, is_expected: impl Fn(&Value) -> bool) -> Option<i32> {
        let until = Instant::now() + PATIENCE;
        loop {
            let output = self.ottla(broker, &["cluster", "status", "--format", "json"], "");
            let status = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
            if is_expected(&status) {
                return output.status.code();
            }
            assert!(Instant::now() < until, "{output:?}\n{}", self.logged());
        }
    }

    /// Sends a signal to the command and waits for it to exit.
    fn end(&mut self, signal: Signal) -> ExitStatus {
        let pid = Pid::from_raw(i32::try_from(self.process.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
        self.process.wait().unwrap()
    }

    /// Waits until none of the brokers is left.
    fn expect_no_broker(&self) {
        let until = Instant::now() + PATIENCE;
        while let Some(pid) = self.pids.iter().find(|pid| is_running(**pid)) {
            assert!(
                Instant::now() < until,
                "process {pid} is left:\n{}",
                self.logged()
            );
        }
    }

    /// What the command has left in the directory for temporary files.
    fn left_behind(&self) -> Vec<PathBuf> {
        fs::read_dir(self.home.path().join("tmp"))
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // A failed test leaves nothing behind either: the brokers end with the command.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn command(home: &tempfile::TempDir, number: u16, port: u16, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command
        .args([
            "dev",
            "-n",
            &number.to_string(),
            "--port",
            &port.to_string(),
        ])
        .args(arguments);
    command
        .env("TMPDIR", home.path().join("tmp"))
        // The default HTTP ports are not among those that were found free.
        .env("OTTLA_REGISTRY_LISTEN", "")
        .env("OTTLA_GATEWAY_LISTEN", "")
        .stdin(Stdio::null());
    command
        .stdout(Stdio::piped())
        .stderr(File::create(home.path().join("stderr")).unwrap());
    command
}

/// Returns base ports, below the ephemeral range, for which all ports of `number` brokers are free.
fn free_ports(number: u16) -> impl Iterator<Item = u16> {
    // Tests that run at the same time begin at different ports, or they would choose the same ones.
    static LOOKS: AtomicU16 = AtomicU16::new(0);
    let look = LOOKS.fetch_add(1, Ordering::Relaxed) % 16;
    let first = (u16::try_from(std::process::id() % 20_000).unwrap() + 1_250 * look) % 20_000;
    let candidates = (0..20_000)
        .step_by(11)
        .map(move |step| 10_000 + (first + step) % 20_000);
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    candidates.filter(move |port| {
        (0..number)
            .map(|broker| port + broker)
            .all(|port| is_free(port) && PORT_OFFSETS.iter().all(|other| is_free(port + other)))
    })
}

/// Whether a process still runs. A zombie does not.
fn is_running(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ")
        .is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}

/// A member that is interrupted while it fetches from three leaders commits what it has read.
fn interrupted_members_leave_nothing_uncommitted(dev: &Dev) {
    let mut process = cli::command(dev.address(1), &["consume", "by-1", "--group", "desk"])
        .spawn()
        .unwrap();
    let said = lines(process.stdout.take().unwrap());
    (0..3).for_each(|_| drop(said.recv_timeout(PATIENCE).unwrap()));
    kill_process(Pid::from_child(&process), Signal::INT).unwrap();
    let output = process.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = dev.said(2, &["group", "describe", "desk", "--format", "json"], "");
    let described: Value = serde_json::from_str(&text).unwrap();
    let group = &described["groups"][0];
    assert_eq!(
        (&group["state"], &group["lag"]),
        (&Value::from("Empty"), &Value::from(0)),
        "{text}"
    );
}

/// `topic create`, `cluster status` and the log warn that a topic with two replicas rejects writes
/// while one is offline.
fn two_replicas_are_warned_of(dev: &Dev) {
    let create = [
        "topic",
        "create",
        "copied",
        "--replication-factor",
        "2",
        "--format",
        "json",
    ];
    let output = dev.ottla(1, &create, "");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(
        said.contains(
            "topic copied: with two replicas, writes are rejected while either broker is offline"
        ),
        "{said}"
    );
    let created: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(
        created["topics"][0]["warning"]
            .as_str()
            .unwrap()
            .contains("--replication-factor 3"),
        "{created}"
    );
    let is_named = |status: &Value| status["two_replicas"] == serde_json::json!(["copied"]);
    assert_eq!(
        dev.status(2, |status| is_named(status) && status["healthy"] == true),
        Some(0)
    );
    let logged = dev.logged();
    assert!(
        logged.lines().any(|it| it.contains("WARN")
            && it.contains("copied")
            && it.contains("three replicas")),
        "{logged}"
    );
    dev.said(1, &["topic", "delete", "copied"], "");
}

#[test]
fn three_brokers_replicate_topics_survive_a_broker_kill_and_stop_on_ctrl_c() {
    let mut dev = Dev::start(3, &[]);
    for broker in 1..=3 {
        let topic = &format!("by-{broker}");
        dev.said(
            broker,
            &[
                "topic",
                "create",
                topic,
                "--partitions",
                "3",
                "--replication-factor",
                "3",
            ],
            "",
        );
        dev.said(broker, &["produce", topic], "one\nthree\ntwo\n");
        (1..=3).for_each(|reader| {
            assert_eq!(
                dev.read(reader, topic),
                ["one", "three", "two"],
                "read at {reader}"
            )
        });
    }
    let all_is_well = |status: &Value| status["healthy"] == true && status["partitions"] == 9;
    (1..=3).for_each(|broker| assert_eq!(dev.status(broker, all_is_well), Some(0)));

    interrupted_members_leave_nothing_uncommitted(&dev);
    two_replicas_are_warned_of(&dev);

    kill_process(Pid::from_raw(dev.pids[2]).unwrap(), Signal::KILL).unwrap();
    let is_down = |status: &Value| status["brokers"][2]["is_up"] == false;
    let is_taken_over = |status: &Value| is_down(status) && status["leaderless_partitions"] == 0;
    for broker in 1..=2 {
        assert_eq!(dev.status(broker, is_taken_over), Some(1));
        dev.said(
            broker,
            &["produce", "by-3"],
            &format!("without-3-by-{broker}\n"),
        );
    }
    let expected = ["one", "three", "two", "without-3-by-1", "without-3-by-2"];
    (1..=2).for_each(|reader| assert_eq!(dev.read(reader, "by-3"), expected));
    let logged = dev.logged();
    assert!(
        logged.contains("broker-3 exited (signal: 9 (SIGKILL))"),
        "{logged}"
    );
    assert!(
        logged.contains("OTTLA_BROKER_ID='3'"),
        "how to start it again is said: {logged}"
    );
    assert!(
        logged.lines().any(|line| line.starts_with("broker-1 | ")),
        "{logged}"
    );

    let ended = dev.end(Signal::INT);
    assert_eq!(ended.code(), Some(0), "{}", dev.logged());
    // The command waited for the brokers to exit.
    assert!(
        dev.pids.iter().all(|pid| !is_running(*pid)),
        "{:?}",
        dev.pids
    );
    assert_eq!(dev.left_behind(), Vec::<PathBuf>::new());
}

#[test]
fn a_single_broker_cluster_keeps_its_data_directory_across_restarts() {
    let data = tempfile::tempdir().unwrap();
    let arguments = ["--data-dir", data.path().to_str().unwrap()];
    let mut dev = Dev::start(1, &arguments);
    dev.said(1, &["produce", "kept"], "here\n");
    let watched = dev.said(
        1,
        &[
            "cluster",
            "status",
            "--watch",
            "--exit-when-healthy",
            "--format",
            "json",
        ],
        "",
    );
    let last: Value = serde_json::from_str(watched.lines().last().unwrap()).unwrap();
    assert_eq!(
        (&last["healthy"], &last["brokers"][0]["leaders"]),
        (&Value::Bool(true), &Value::from(1)),
        "{watched}"
    );
    assert_eq!(dev.end(Signal::TERM).code(), Some(0), "{}", dev.logged());
    let dev = Dev::start(1, &arguments);
    assert_eq!(dev.read(1, "kept"), ["here"]);
    assert_eq!(dev.left_behind(), Vec::<PathBuf>::new());
}

#[test]
fn brokers_exit_when_the_dev_command_is_killed() {
    let mut dev = Dev::start(2, &[]);
    assert!(dev.pids.iter().all(|pid| is_running(*pid)));
    assert_eq!(dev.end(Signal::KILL).code(), None);
    dev.expect_no_broker();
}

#[test]
fn a_port_in_use_is_reported_before_any_broker_starts() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("tmp")).unwrap();
    let port = free_ports(2).next().unwrap();
    let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port + 101)).unwrap();
    let status = command(&home, 2, port, &[])
        .stdout(Stdio::null())
        .status()
        .unwrap();
    let logged = fs::read_to_string(home.path().join("stderr")).unwrap();
    assert_eq!(status.code(), Some(1), "{logged}");
    assert!(
        logged.contains(&format!(
            "port {} (broker-2, for other brokers) is in use",
            port + 101
        )),
        "{logged}"
    );
    assert!(!logged.contains("broker-1 | "), "{logged}");
}

#[test]
fn a_secure_cluster_accepts_the_admin_profile_and_refuses_to_restart_unsecured() {
    let data = tempfile::tempdir().unwrap();
    let (directory, profile) = (
        data.path().to_str().unwrap(),
        data.path().join("certs/admin.properties"),
    );
    let mut dev = Dev::start(3, &["--secure", "--data-dir", directory]);
    let as_admin = |arguments: &[&str]| {
        let mut command = cli::command(dev.address(1), arguments);
        let output = command
            .env_remove("OTTLA_BROKERS")
            .env("OTTLA_PROFILE", &profile)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{arguments:?}: {output:?}\n{}",
            dev.logged()
        );
        String::from_utf8(output.stdout).unwrap()
    };
    as_admin(&["topic", "create", "orders", "--replication-factor", "3"]);
    dev.said(
        2,
        &["produce", "orders", "--profile", profile.to_str().unwrap()],
        "one\n",
    );
    assert_eq!(
        as_admin(&["consume", "orders", "--offset", "start", "--num", "1"]),
        "one\n"
    );
    assert!(
        as_admin(&[
            "acl",
            "why",
            "--user",
            "ann",
            "--topic",
            "orders",
            "--operation",
            "read"
        ])
        .starts_with("denied")
    );
    assert_eq!(dev.ottla(3, &["topic", "list"], "").status.code(), Some(3));
    assert!(dev.end(Signal::INT).success());
    let port = free_ports(3).next().unwrap();
    assert_eq!(
        command(&dev.home, 3, port, &["--data-dir", directory])
            .status()
            .unwrap()
            .code(),
        Some(2)
    );
    assert!(
        dev.logged().contains("start it with --secure"),
        "{}",
        dev.logged()
    );
}
