//! Destructive commands: dry runs, prompts, warnings, and scripts that pass no flag.

use std::fmt::Debug;
use std::io::Write;
use std::process::Output;
use std::time::Duration;

use ottla_notation::units::now_ms;
use ottla_state::access::{CLUSTER_NAME, Operation, ResourceType};

use crate::security::kit::{admin, password};
use crate::security::requests::{add_user, allow};
use crate::security::site::{SASL, Site};
use crate::support::cli::{command, ottla, output_text};
use crate::support::cluster::{Cluster, eventually};
use crate::support::server::Server;
use crate::support::terminal::Terminal;

const PATIENCE: Duration = Duration::from_secs(60);
const PROMPT: &str = "[y/N]";

/// The commands that ask on a terminal, each with a part of its impact.
const ASKING: &str = "
    topic delete orders => delete topic orders with 10 records
    topic delete jobs => queue jobs can lose 10 unfinished jobs in jobs
    topic trim orders --before 3 => delete 3 records from topic orders, which has 10 records
    topic trim orders --before 2099-01-01 => is in the future
    topic trim orders --before +11 => all records there are deleted
    topic compact accounts => up to 10 records
    topic alter orders --set retention.ms=30 => from 7d to 30 ms, which expires 10 records
    topic alter orders --set retention.bytes=0 => expires about 10 records
    topic alter empty --unset retention.ms => from forever to 7d, which expires 0 records
    topic alter accounts --append cleanup.policy=delete => forever to 1h, which expires 10 records
    topic alter jobs --unset ottla.retention.wait.for.queues => can lose 10 unfinished jobs
    broker config set log.retention.ms=30 => orders) from 7d to 30 ms, which expires 20 records
    group delete billing => 6 unread records
    group delete jobs => delete queue jobs with 10 unfinished jobs
    group delete-offsets billing --topic orders => 6 unread records
    group seek billing --to 1700000000000 --apply => write @1700000000000
    queue reset jobs --to 2099-01-01 --apply => skip 10 records
    queue config jobs --set share.record.ttl.ms=30 => older than 30 ms; it has 10 unfinished jobs
    queue create jobs --no-dead-letter => discard the jobs
    schema delete names --permanent => permanently delete 1 version of subject names
    user create ann => replace the password of the existing user ann
    user delete ann => delete user ann
    quota delete --principal ann => producer_byte_rate=1000 of user ann
    bench produce --topic orders --fresh => delete topic orders with 10 records";

/// The commands that do not ask, because they are explicit or lose nothing.
const NOT_ASKING: &str = "
    group reset billing --to 99 --apply => out of range for orders partition 0 (0 to 10)
    group reset billing --shift -3 --apply => reread 3 records
    queue purge jobs --apply => skip 10 records
    queue redrive jobs => redrive 0 dead letters
    user set ann => replace the password
    group delete-offsets billing -t typo => no offsets that you can see in topic typo
    topic alter __consumer_offsets --set cleanup.policy=delete => nothing would be lost
    broker config delete log.retention.ms => nothing would be lost
    topic alter orders --set retention.ms=8d => nothing would be lost";

/// The commands that the broker rejects, each with a part of its dry run's output.
const REJECTED: &str = "
    topic trim orders --before 11 => past the end
    topic trim accounts --before 1 => does not include delete
    topic compact orders => does not include compact
    topic trim __consumer_offsets --before end => managed by the brokers
    topic compact __consumer_offsets => nothing would be lost
    topic delete __consumer_offsets => nothing would be lost
    group reset jobs -t orders --to end => is a queue
    queue reset billing -t orders --to end => a consumer group has this name
    queue create billing => a consumer group has this name
    queue create typo --max-deliveries 9999 => share.delivery.count.limit
    queue create typo --dead-letter orders => ottla topic alter orders
    cluster remove 9 => BROKER_ID_NOT_REGISTERED
    cluster restore --take-over => take over the prefix
    cluster verify --accept-loss => skip the lost offsets";

fn cases(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.lines().filter_map(|it| it.trim().split_once(" => "))
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(server: &Server, line: &str, input: &str) -> String {
    output_text(server.address(), &words(line), input.as_bytes())
}

#[track_caller]
fn assert_exit(output: &Output, code: i32, message: &str) {
    let has_message = String::from_utf8_lossy(&output.stderr).contains(message);
    assert!(
        output.status.code() == Some(code) && has_message,
        "{message}: {output:?}"
    );
}

/// Starts a broker with one resource of each kind, and records that are a day old.
fn populated() -> Server {
    let server = Server::start_with(|_| {});
    for line in [
        "topic create orders -p 1",
        "topic create empty -p 1 -c retention.ms=-1",
        "topic create accounts -p 1 -c cleanup.policy=compact -c retention.ms=1h",
        "queue create jobs -p 1",
        "user create ann",
        "quota set --principal ann --producer-byte-rate 1000",
    ] {
        run(&server, line, "");
    }
    let time = now_ms() - 86_400_000;
    let records = format!("{{\"key\":\"k\",\"value\":\"v\",\"timestamp\":{time}}}\n").repeat(10);
    for topic in ["orders", "accounts", "jobs"] {
        run(&server, &format!("produce {topic} --json"), &records);
    }
    run(&server, "group reset billing -t orders --to 4 --apply", "");
    run(&server, "schema register names --type AVRO", "\"string\"");
    server
}

fn state(server: &Server) -> impl Debug + PartialEq + use<> {
    let listings = [
        "consume orders -e",
        "consume accounts -e",
        "group export billing",
        "queue purge jobs",
        "queue config jobs",
        "broker config get log.retention.ms",
        "schema list",
    ];
    let mut state = Vec::from(listings.map(|line| run(server, line, "")));
    server.context().controller.read(|metadata| {
        let topics = metadata.topics();
        state.extend(topics.map(|it| format!("{} {:?}", it.id, it.configs)));
        (state, metadata.access().clone())
    })
}

/// Runs shell commands on a terminal, types `keys`, and returns the screen.
fn typed(server: &Server, commands: &str, keys: &str) -> String {
    let mut terminal = Terminal::start(server.address(), commands);
    terminal.keyboard.write_all(keys.as_bytes()).unwrap();
    terminal.finish()
}

#[test]
fn dry_runs_and_declined_prompts_show_the_impact_and_change_nothing() {
    let server = populated();
    let before = state(&server);
    for (line, impact) in cases(ASKING).chain(cases(NOT_ASKING)) {
        let output = ottla(server.address(), &words(&format!("{line} --dry-run")), b"");
        assert_exit(&output, 0, impact);
        assert_exit(&output, 0, &format!(" at {}, ", server.address()));
    }
    assert_eq!(state(&server), before);

    let refusals = ["n\n", "\n", "\x04"].into_iter().cycle();
    for ((line, impact), keys) in cases(ASKING).zip(refusals) {
        let screen = typed(&server, &format!("$O {line}; test $? = 1"), keys);
        assert!(
            screen.contains(impact) && screen.contains(PROMPT),
            "{line}: {screen}"
        );
    }
    assert!(typed(&server, "! $O cluster remove 9", "n\n").contains(PROMPT));
    let screen = typed(&server, "! $O topic delete records orders", "n\n");
    assert!(screen.contains("topic records does not exist"), "{screen}");
    for (line, message) in cases(REJECTED) {
        let output = ottla(server.address(), &words(&format!("{line} --dry-run")), b"");
        assert_exit(&output, 1, message);
    }
    for (line, code, message) in [
        ("group delete-offsets typo -t orders --dry-run", 4, "exist"),
        ("queue create billing", 1, "a consumer group has this name"),
        ("topic trim accounts --before 1", 1, "expected to fail"),
        ("topic delete orders --simulate", 2, "found\n\nUsage"),
        ("topic delete orders -- --dry-run", 2, "remove the '--'"),
        ("topic trim orders --before @1700000000000000", 2, "future"),
        ("topic delete typo --dry-run", 4, "does not exist"),
        ("group delete typo --dry-run", 4, "does not exist"),
    ] {
        assert_exit(&ottla(server.address(), &words(line), b""), code, message);
    }
    assert_eq!(state(&server), before);
}

#[test]
fn dry_runs_fail_if_a_setting_forbids_the_deletion() {
    let server = populated();
    run(&server, "broker config set delete.topic.enable=false", "");
    run(&server, "schema config names --mode READONLY", "");
    for (line, message) in [
        ("topic delete orders --dry-run", "delete.topic.enable"),
        ("schema delete names --dry-run", "READONLY mode"),
    ] {
        assert_exit(&ottla(server.address(), &words(line), b""), 1, message);
    }
}

#[test]
fn scripts_and_explicit_commands_are_not_asked() {
    let server = populated();
    let script = "set -e
        $O topic trim orders --before 1 > /dev/null
        $O topic trim orders --before 2 < /dev/null
        $O topic trim orders --before 3 2> /dev/null
        $O topic trim orders --before 4 --yes
        OTTLA_YES=1 $O topic trim orders --before 5
        $O topic alter orders --set retention.ms=8d
        $O group reset billing --to end --apply
        $O user set ann
        set -m
        $O topic trim orders --before 6 & wait $!";
    assert!(!typed(&server, script, "n\n").contains(PROMPT));

    let deleted = ottla(server.address(), &words("topic delete orders"), b"");
    assert_exit(&deleted, 0, "delete topic orders with 4 records");
    assert!(deleted.stdout.is_empty());

    for (line, code) in [
        ("topic delete empty --format json", 0),
        ("topic delete empty --format json", 4),
        ("user set ann", 1),
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = command(server.address(), &words(line));
        command.stdout(writer.try_clone().unwrap()).stderr(writer);
        assert_eq!(command.status().unwrap().code(), Some(code), "{line}");
    }
}

#[test]
fn a_confirmation_applies_only_to_what_was_shown() {
    let server = Server::start();
    let confirm = |commands: &str, meanwhile: &[(&str, &str)]| {
        let mut terminal = Terminal::start(server.address(), commands);
        while !terminal
            .screen
            .recv_timeout(PATIENCE)
            .unwrap()
            .contains("this will")
        {}
        for (line, input) in meanwhile {
            run(&server, line, input);
        }
        terminal.keyboard.write_all(b"y\n").unwrap();
        terminal.finish()
    };
    run(&server, "topic create t -p 1", "");
    run(&server, "produce t", "old\n");
    confirm("$O topic trim t --before end", &[("produce t", "new\n")]);
    assert_eq!(run(&server, "consume t -e", ""), "new\n");

    let altered = [("topic alter t --set retention.ms=9d", "")];
    assert!(confirm("! $O topic alter t --set retention.ms=1d", &altered).contains("out of date"));
    let recreated = [("topic delete t", ""), ("topic create t", "")];
    assert!(confirm("! $O topic delete t", &recreated).contains("out of date"));
    confirm("$O topic delete t && ! $O topic describe t", &[]);
}

#[test]
fn a_count_that_acls_hide_is_unknown_and_does_not_stop_the_command() {
    let site = Site::new();
    let server = site.server(&[SASL]);
    let mut admin = admin(server.address());
    admin.create_topic("orders", 1);
    add_user(&mut admin, "ann");
    for operation in [Operation::Alter, Operation::AlterConfigs, Operation::Delete] {
        allow(
            &mut admin,
            "ann",
            operation,
            ResourceType::Cluster,
            CLUSTER_NAME,
        );
    }
    let login = "--user ann --mechanism PLAIN --security-protocol SASL_PLAINTEXT";
    let delete = format!(
        "OTTLA_PASSWORD={} $O acl delete --principal ann {login}",
        password("ann")
    );
    let screen = typed(&server, &format!("{delete} --dry-run && ! {delete}"), "n\n");
    assert_eq!(screen.matches("delete 3 ACLs of User:ann").count(), 2);

    for (line, message) in [
        ("broker config set log.retention.ms=30", "that you can see"),
        ("topic delete orders", "an unknown number of records"),
    ] {
        let mut command = command(server.address(), &words(line));
        command
            .args(words(login))
            .env("OTTLA_PASSWORD", password("ann"));
        assert_exit(&command.output().unwrap(), 0, message);
    }
}

#[test]
fn an_unset_retention_is_compared_with_the_default_of_every_broker() {
    let cluster = Cluster::start(|_| Vec::new());
    let run = |line: &str| ottla(cluster.broker(1).address(), &words(line), b"");
    for line in [
        "topic create orders -p 3 -c retention.ms=1d",
        "broker config set log.retention.ms=2h --id 2",
        "broker config set log.retention.ms=3h --id 3",
    ] {
        eventually(line, || run(line), |it| it.status.success());
    }
    let unset = "topic alter orders --unset retention.ms --dry-run";
    eventually(
        "both defaults are shown",
        || String::from_utf8(run(unset).stderr).unwrap(),
        |it| it.contains("1d to 2h") && it.contains("1d to 3h"),
    );
}
