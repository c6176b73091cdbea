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
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The offsets of a broker's two other ports from its client port.
const PORT_OFFSETS: [u16; 2] = [100, 552];

/// A running `ottla dev` that is ready.
pub struct Dev {
    process: Child,
    port: u16,
    /// The brokers' process ids.
    pids: Vec<i32>,
    /// The directory that the banner names for the logs.
    logs: PathBuf,
    home: tempfile::TempDir,
}

impl Dev {
    /// Starts `number` brokers on free ports, and waits until they are ready.
    pub fn start(number: u16, arguments: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("tmp")).unwrap();
        Self::start_in(home, number, arguments, false)
    }

    fn start_in(
        home: tempfile::TempDir,
        number: u16,
        arguments: &[&str],
        is_portable: bool,
    ) -> Self {
        // Another process may bind a port before the broker does. In that case, retry with other
        // ports.
        for port in free_ports(number).take(10) {
            let mut process = command(&home, number, port, arguments)
                .envs(is_portable.then_some(("OTTLA_TEST_PORTABLE", "1")))
                .spawn()
                .unwrap();
            let said = lines(process.stdout.take().unwrap());
            let (mut pids, mut logs) = (Vec::new(), PathBuf::new());
            while let Ok(line) = said.recv_timeout(PATIENCE) {
                let mut words = line.split_whitespace();
                if words.next().is_some_and(|word| word.starts_with("broker-"))
                    && words.next() == Some("pid")
                {
                    pids.push(words.next().unwrap().parse().unwrap());
                }
                if let Some(rest) = line.strip_prefix("  logs in ") {
                    logs = rest.split_once(" (").unwrap().0.into();
                }
                if line.ends_with("Ctrl-C stops everything.") {
                    assert_eq!(pids.len(), usize::from(number));
                    return Self {
                        process,
                        port,
                        pids,
                        logs,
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

    fn broker_log(&self, broker: u16) -> String {
        fs::read_to_string(self.logs.join(format!("broker-{broker}.log"))).unwrap()
    }

    /// Runs `ottla dev ...`, which finds only the clusters in this test's temporary directory.
    fn try_control(&self, arguments: &str) -> Output {
        Command::new(env!("CARGO_BIN_EXE_ottla"))
            .arg("dev")
            .args(arguments.split(' '))
            .env("TMPDIR", self.home.path().join("tmp"))
            .output()
            .unwrap()
    }

    /// Runs `ottla dev ...`, which must succeed, and remembers the process that it started.
    pub fn control(&mut self, arguments: &str) -> String {
        let output = self.try_control(arguments);
        assert!(output.status.success(), "{output:?}\n{}", self.logged());
        let said = String::from_utf8(output.stdout).unwrap();
        let pid = said
            .split_once("(pid ")
            .and_then(|(_, rest)| rest.split_once(')'));
        self.pids
            .extend(pid.map(|(pid, _)| pid.parse::<i32>().unwrap()));
        said
    }

    pub fn address(&self, broker: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port + broker - 1).into()
    }

    /// Runs an `ottla` command against that broker.
    pub fn ottla(&self, broker: u16, arguments: &[&str], input: &str) -> Output {
        cli::ottla(self.address(broker), arguments, input.as_bytes())
    }

    /// The output of a command that must succeed.
    pub fn said(&self, broker: u16, arguments: &[&str], input: &str) -> String {
        let output = self.ottla(broker, arguments, input);
        assert!(
            output.status.success(),
            "{arguments:?} at broker {broker}: {output:?}\n{}",
            self.logged()
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// A topic's records, as a client of that broker reads them, sorted.
    pub fn read(&self, broker: u16, topic: &str) -> Vec<String> {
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
    pub fn status(&self, broker: u16, is_expected: impl Fn(&Value) -> bool) -> Option<i32> {
        self.wait_for(broker, "cluster status", is_expected).1
    }

    /// Repeats a command until its JSON is as expected, and returns that and the exit code.
    pub fn wait_for(
        &self,
        broker: u16,
        command: &str,
        is_expected: impl Fn(&Value) -> bool,
    ) -> (Value, Option<i32>) {
        let until = Instant::now() + PATIENCE;
        let arguments: Vec<&str> = command.split(' ').chain(["--format", "json"]).collect();
        loop {
            let output = self.ottla(broker, &arguments, "");
            let value = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
            if is_expected(&value) {
                return (value, output.status.code());
            }
            assert!(
                Instant::now() < until,
                "{command}: {output:?}\n{}",
                self.logged()
            );
            std::thread::sleep(POLL_INTERVAL);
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
        // The default HTTP and AMQP ports are not among those that were found free.
        .env("OTTLA_REGISTRY_LISTEN", "")
        .env("OTTLA_GATEWAY_LISTEN", "")
        .env("OTTLA_AMQP_LISTEN", "")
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
    // The first group creates the offsets topic. On a busy machine, three unoptimized brokers can
    // take longer than the default timeout to elect its leaders.
    let consume = ["consume", "by-1", "--group", "desk", "--timeout", "120"];
    let mut process = cli::command(dev.address(1), &consume).spawn().unwrap();
    let said = lines(process.stdout.take().unwrap());
    let read = (0..3)
        .map_while(|_| said.recv_timeout(PATIENCE).ok())
        .count();
    kill_process(Pid::from_child(&process), Signal::INT).unwrap();
    let output = process.wait_with_output().unwrap();
    assert!(read == 3 && output.status.success(), "{read}: {output:?}");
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
    let logged: String = (1..=3).map(|broker| dev.broker_log(broker)).collect();
    assert!(
        logged.lines().any(|it| it.contains("WARN")
            && it.contains("copied")
            && it.contains("three replicas")),
        "{logged}"
    );
    dev.said(1, &["topic", "delete", "copied"], "");
}

/// A broker that fails to restart reports why, and can be restarted once that is fixed.
fn a_killed_broker_is_restarted(dev: &mut Dev) {
    assert_eq!(dev.control("kill 3"), "broker-3 is not running\n");
    let unknown = dev.try_control("restart 4");
    assert_eq!(unknown.status.code(), Some(1), "{unknown:?}");

    let taken = TcpListener::bind(dev.address(3)).unwrap();
    let failed = dev.try_control("restart 3");
    let reason = String::from_utf8_lossy(&failed.stderr);
    assert!(
        failed.status.code() == Some(1) && reason.contains("in use"),
        "{failed:?}"
    );
    drop(taken);

    assert!(dev.control("restart 3").starts_with("broker-3 is ready"));
    assert_eq!(dev.control("start 3"), "broker-3 is already running\n");
    assert_eq!(dev.status(3, |status| status["healthy"] == true), Some(0));
}

/// Waits until the demo's clients have all made progress. `flags` are appended to each command.
fn expect_demo_traffic(dev: &Dev, flags: &str) {
    let group = |name: &str, is_expected: &dyn Fn(&Value) -> bool| {
        let command = format!("group describe {name}{flags}");
        dev.wait_for(1, &command, |it| is_expected(&it["groups"][0]));
    };
    let has_members =
        |group: &Value, count| group["members"].as_array().map(Vec::len) == Some(count);
    let first = |topic: &str, offset: &str| {
        let command = format!("consume {topic} --offset {offset} --num 1 --read-committed{flags}");
        dev.wait_for(1, &command, Value::is_object).0
    };

    let order = first("shop.orders", "end");
    assert!(
        order["key"].as_str().unwrap().starts_with("order-"),
        "{order}"
    );
    let payment = first("shop.payments", "end");
    assert_eq!(payment["value_decoded"]["currency"], "EUR", "{payment}");
    let is_past_order = |it: &Value| {
        it["partition"] == order["partition"] && it["committed"].as_i64() > order["offset"].as_i64()
    };
    group("shop-billing", &|it| {
        has_members(it, 2) && it["offsets"].as_array().unwrap().iter().any(is_past_order)
    });
    group("shop-analytics", &|it| {
        has_members(it, 1) && it["lag"].as_i64() > Some(0)
    });
    let dead_letter = first("shop.shipments.dead", "start");
    assert!(
        dead_letter.to_string().contains("shop-shipping"),
        "{dead_letter}"
    );
    let queue = format!("queue describe shop-shipping{flags}");
    let described = dev.wait_for(1, &queue, Value::is_object).0;
    assert!(!described.to_string().contains(r#""fix":"#), "{described}");
}

#[test]
fn three_brokers_replicate_topics_survive_a_broker_kill_and_stop_on_ctrl_c() {
    let mut dev = Dev::start(3, &[]);
    assert_eq!(dev.logged(), "", "nothing but the banner is printed");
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
    let restart = format!("ottla dev restart 3 --port {}", dev.port);
    assert!(logged.contains(&restart), "{logged}");
    assert!(!logged.contains("broker-1 | "), "{logged}");
    a_killed_broker_is_restarted(&mut dev);

    let ended = dev.end(Signal::INT);
    assert_eq!(ended.code(), Some(0), "{}", dev.logged());
    // The command waited for the brokers to exit, including the restarted one.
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
    let mut dev = Dev::start(1, &[&arguments[..], &["--logs"]].concat());
    assert!(dev.logged().starts_with("broker-1 | "), "{}", dev.logged());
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

    // The second run finds the topics, the schema and the group members of the first.
    for _ in 0..2 {
        dev = Dev::start(1, &[&arguments[..], &["--demo"]].concat());
        expect_demo_traffic(&dev, "");
        assert!(dev.control("stop 1").contains("exit status: 0"));
        dev.control("start 1");
        assert_eq!(dev.read(1, "kept"), ["here"]);
        assert_eq!(dev.end(Signal::INT).code(), Some(0), "{}", dev.logged());
    }
    assert_eq!(dev.left_behind(), Vec::<PathBuf>::new());
}

#[test]
fn one_of_several_clusters_is_chosen_by_port_and_a_killed_one_leaves_nothing_to_signal() {
    let mut dev = Dev::start(2, &[]);
    let home = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(dev.home.path().join("tmp"), home.path().join("tmp")).unwrap();
    let mut other = Dev::start_in(home, 1, &[], false);

    let ambiguous = dev.try_control("kill 1");
    let choice = format!("--port {}", other.port);
    assert_eq!(ambiguous.status.code(), Some(2), "{ambiguous:?}");
    assert!(String::from_utf8_lossy(&ambiguous.stderr).contains(&choice));
    other.control(&format!("restart 1 {choice}"));
    assert!(!is_running(other.pids[0]) && is_running(other.pids[1]));

    assert_eq!(other.end(Signal::KILL).code(), None);
    other.expect_no_broker();
    let stale = dev.try_control(&format!("kill 1 {choice}"));
    assert_eq!(stale.status.code(), Some(3), "{stale:?}");
    assert!(dev.pids.iter().all(|pid| is_running(*pid)));

    dev.control("kill 2");
    assert!(is_running(dev.pids[0]) && !is_running(dev.pids[1]));
    assert_eq!(dev.end(Signal::KILL).code(), None);
    dev.expect_no_broker();
}

#[test]
fn with_the_portable_fallbacks_records_survive_kills_and_brokers_exit_with_the_command() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("tmp")).unwrap();
    let mut dev = Dev::start_in(home, 1, &[], true);
    dev.said(1, &["topic", "create", "t"], "");
    let mut expected = Vec::new();
    for action in ["kill 1", "stop 1"] {
        dev.said(1, &["produce", "t"], &format!("{action}\n"));
        expected.push(action);
        dev.control(action);
        dev.control("start 1");
        assert_eq!(dev.read(1, "t"), expected);
    }
    assert!(dev.broker_log(1).contains("portable fallbacks"));
    dev.end(Signal::KILL);
    dev.expect_no_broker();
}

#[test]
fn a_broker_that_fails_to_start_shows_why() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("tmp")).unwrap();
    let mut command = command(&home, 1, free_ports(1).next().unwrap(), &[]);
    let status = command
        .env("OTTLA_BROKER_DURABILITY", "never")
        .status()
        .unwrap();
    let logged = fs::read_to_string(home.path().join("stderr")).unwrap();
    assert_eq!(status.code(), Some(1), "{logged}");
    assert!(
        logged.starts_with("broker-1 | ") && logged.contains("durability"),
        "{logged}"
    );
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

/// Checks that `produce` names the missing ACL, and that the command in its error is sufficient.
fn expect_denied_produce(
    dev: &Dev,
    profile: &std::path::Path,
    as_admin: impl Fn(&[&str]) -> String,
) {
    let password = dev.home.path().join("password");
    fs::write(&password, "correct horse battery").unwrap();
    let (password, profile) = (password.to_str().unwrap(), profile.to_str().unwrap());
    let create = ["user", "create", "bob", "--new-password-file", password];
    as_admin(&create);
    let login = [
        "--profile",
        profile,
        "--user",
        "bob",
        "--password-file",
        password,
    ];
    let produce = |flags: &[&str]| {
        dev.ottla(
            1,
            &[&["produce", "orders"], &login[..], flags].concat(),
            "two\n",
        )
    };
    let run = |line: &str| as_admin(&line.split(' ').collect::<Vec<_>>());

    let allow = "acl allow --principal bob --producer --topic orders";
    let expect_denial = |flags: &[&str]| {
        let output = produce(flags);
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{error}");
        assert!(
            error.contains("user bob is not authorized to write to topic orders"),
            "{error}"
        );
        assert!(
            error.contains(allow) && !error.contains("CLUSTER"),
            "{error}"
        );
    };
    // Metadata, InitProducerId and Produce are denied in turn.
    expect_denial(&[]);
    run("acl allow --principal bob --consumer --topic orders --group bob");
    expect_denial(&[]);
    expect_denial(&["--no-idempotence"]);
    run(allow);
    assert!(produce(&[]).status.success());
}

/// Checks that a killed broker is not listed as up, whether or not it has been fenced yet.
fn expect_broker_2_not_up(dev: &Dev, profile: &std::path::Path) {
    let status = ["cluster", "status", "--profile", profile.to_str().unwrap()];
    // The command prints no table if it times out during the election of a controller.
    let mut tables = (0..100).map(|_| dev.ottla(1, &status, "").stdout);
    let table = String::from_utf8(tables.find(|it| !it.is_empty()).unwrap()).unwrap();
    let row = table.lines().find(|line| line.starts_with("2 ")).unwrap();
    assert!(
        row.ends_with("unreachable") || row.ends_with("offline"),
        "{table}"
    );
}

#[test]
fn a_secure_cluster_runs_the_demo_through_a_broker_kill_and_refuses_to_restart_unsecured() {
    let data = tempfile::tempdir().unwrap();
    let (directory, profile) = (
        data.path().to_str().unwrap(),
        data.path().join("certs/admin.properties"),
    );
    let mut dev = Dev::start(3, &["--secure", "--demo", "--data-dir", directory]);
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
    expect_denied_produce(&dev, &profile, as_admin);
    dev.control("kill 2");
    expect_broker_2_not_up(&dev, &profile);
    expect_demo_traffic(&dev, &format!(" --profile {}", profile.display()));
    // A filter decodes the Avro values even if the output does not show them.
    let find = "consume shop.payments --filter currency=EUR -e -n 1 -f %t";
    let mut find: Vec<&str> = find.split(' ').collect();
    find.extend(["--profile", profile.to_str().unwrap()]);
    assert_eq!(dev.said(1, &find, ""), "shop.payments");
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
