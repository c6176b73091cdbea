//! Tests that `ottla topic import` restores the records, configs and group offsets of an export.

use rdkafka::producer::Producer;
use rdkafka::topic_partition_list::Offset;
use rustix::process::{Pid, Signal, kill_process};

use crate::data::kit::{
    Broker, CODECS, PATIENCE, Record, Records, assert_told, send, stdout, varied,
};
use crate::support::terminal::Terminal;
use crate::support::{cli, process};

fn first_partition(records: impl IntoIterator<Item = Record>) -> Records {
    Records::from([(0, records.into_iter().collect())])
}

#[test]
fn export_and_import_preserve_every_record_for_all_codecs() {
    let (source, target) = (Broker::start(), Broker::start());
    source.run(
        &format!(
            "topic create empty {} --partitions 4 --config segment.ms=86400000",
            CODECS.join(" ")
        ),
        b"",
    );
    let records = varied(&[0, 1, 3], 400);
    for codec in CODECS {
        send(
            &source.producer(&[("compression.type", codec)]),
            codec,
            &records,
        );
    }
    source.commit("billing", "zstd", &[0, 150, 0, 400]);
    stdout(cli::ottla(
        target.0.address(),
        &["topic", "import", "-"],
        &source.export("--all"),
    ));
    for (number, codec) in CODECS.into_iter().enumerate() {
        assert_eq!(target.read(codec), records, "{codec}");
        assert_eq!(target.own_configs(codec), ["segment.ms=86400000"]);
        // librdkafka does not compress a batch that would not shrink.
        let codecs = |broker: &Broker| {
            broker.run(&format!("consume {codec}:1 --exit-at-end --format %a"), b"")
        };
        assert!(
            codecs(&source).contains(&number.to_string()) && codecs(&source) == codecs(&target),
            "{codec}"
        );
    }
    assert!(target.has_topic("empty"));
    let unread = Records::from([(0, records[&0].clone()), (1, records[&1][150..].to_vec())]);
    assert_eq!(target.unread("zstd", "billing"), unread);
}

#[test]
fn imported_groups_resume_at_the_same_record_despite_trims_aborts_and_compaction() {
    let (source, target) = (Broker::start(), Broker::start());
    source.run("topic create t --partitions 1", b"");
    let records =
        |keys: &str| first_partition(keys.chars().map(|key| Record::text(&key.to_string(), keys)));
    let plain = source.producer(&[]);
    // Offsets: 0-1 trimmed; 2-5 "abcd", of which compaction leaves "ad"; 6-8 aborted; 9-11
    // committed; 12 open.
    send(&plain, "t", &records("xy"));
    send(&plain, "t", &records("abcd"));
    source.run("topic trim t --before 2", b"");
    let producer = source.producer(&[("transactional.id", "writer")]);
    producer.init_transactions(PATIENCE).unwrap();
    let begin = |keys: &str| {
        producer.begin_transaction().unwrap();
        send(&producer, "t", &records(keys));
    };
    begin("ad");
    producer.abort_transaction(PATIENCE).unwrap();
    begin("bc");
    producer.commit_transaction(PATIENCE).unwrap();
    begin("z");
    source.run("topic alter t --set cleanup.policy=compact", b"");
    source.run("topic compact t", b"");
    let groups = [
        ("before", 0, 0),
        ("gap", 3, 1),
        ("aborted", 7, 2),
        ("inside", 10, 3),
        ("ahead", 13, 4),
    ];
    groups
        .iter()
        .for_each(|(group, offset, _)| source.commit(group, "t", &[*offset]));

    let exported = source.attempt("topic export t", b"");
    assert_told(&exported, 0, "up to an open transaction at offset 12");
    target.run("topic import -", &exported.stdout);
    let kept = [("a", "abcd"), ("d", "abcd"), ("b", "bc"), ("c", "bc")]
        .map(|(key, value)| Record::text(key, value));
    assert_eq!(target.read("t"), first_partition(kept));
    assert_eq!(target.own_configs("t"), ["cleanup.policy=compact"]);
    for (group, _, offset) in groups {
        assert_eq!(
            target.committed(group, "t"),
            (Offset::Offset(offset), group.to_owned())
        );
    }
}

#[test]
fn import_restores_records_that_the_topic_configs_would_modify_or_reject() {
    let (source, target) = (Broker::start(), Broker::start());
    let wide =
        "--config max.message.bytes=5000000 --config message.timestamp.after.max.ms=9000000000000";
    source.run(&format!("topic create t --partitions 1 {wide}"), b"");
    let large = Record {
        key: None,
        value: Some(vec![b'x'; 1_500_000]),
        ..Record::varied(0)
    };
    let future = Record {
        timestamp: 4_000_000_000_000,
        ..Record::text("future", "")
    };
    let producer = source.producer(&[]);
    send(
        &producer,
        "t",
        &first_partition([Record::text("old", ""), large, future]),
    );
    let configs = [
        "max.message.bytes=2000",
        "message.timestamp.before.max.ms=1000",
        "message.timestamp.type=LogAppendTime",
        "segment.bytes=1048576",
    ];
    source.run(
        &format!(
            "topic alter t --unset message.timestamp.after.max.ms --set {}",
            configs.join(" --set ")
        ),
        b"",
    );
    send(
        &producer,
        "t",
        &first_partition([Record::text("stamped", "")]),
    );
    let records = source.read("t");
    assert_eq!(records[&0].len(), 4);
    target.run("topic import -", &source.export("t"));
    assert!(target.read("t") == records);
    assert_eq!(target.own_configs("t"), configs);
}

#[test]
fn import_does_not_let_retention_expire_records_without_allow_expiry() {
    let (source, target) = (Broker::start(), Broker::with_retention("3600000"));
    source.run("topic create t --partitions 1", b"");
    send(&source.producer(&[]), "t", &varied(&[0], 3));
    let export = source.export("t");
    assert_told(
        &target.attempt("topic import -", &export),
        0,
        "keeps retention.ms=-1 from the source cluster",
    );
    assert_eq!(target.own_configs("t"), ["retention.ms=-1"]);
    let short = "topic import - --as short --skip-config retention.ms";
    assert_told(
        &target.attempt(short, &export),
        1,
        "retention.ms=3600000 keeps records for",
    );
    assert!(!target.has_topic("short"));
    target.run(&format!("{short} --allow-expiry"), &export);
    assert_eq!(target.own_configs("short"), [""; 0]);
}

#[test]
fn an_import_that_cannot_succeed_changes_nothing() {
    let broker = Broker::start();
    broker.run("topic create a b --partitions 1", b"");
    broker.run("topic create wide --partitions 2", b"");
    broker.run("produce b", b"one\n");
    broker.commit("billing", "b", &[0]);
    let export = broker.export("a b");
    broker.run("topic delete a", b"");
    let refused = |flags: &str, code, words| {
        assert_told(
            &broker.attempt(&format!("topic import - {flags}"), &export),
            code,
            words,
        );
    };
    refused("", 1, "topic b: the topic is not empty");
    refused("--as new", 2, "select it with --topic");
    refused("--topic c", 4, "no topic c");
    refused("--topic b --as wide", 1, "the topic has 2 partitions");
    refused("--topic b --as new --config colour=red", 1, "--skip-config");
    refused("--topic b --as new --dry-run", 0, "");
    let mut member = cli::command(broker.0.address(), &["consume", "b", "--group", "billing"])
        .spawn()
        .unwrap();
    assert_eq!(
        process::lines(member.stdout.take().unwrap())
            .recv_timeout(PATIENCE)
            .unwrap(),
        "one"
    );
    let running = broker.attempt("topic import - --topic b --as new", &export);
    member.kill().unwrap();
    member.wait().unwrap();
    assert_told(&running, 1, "--no-groups");
    assert!(!broker.has_topic("a") && !broker.has_topic("new"));

    broker.run("topic create other --partitions 1", b"");
    broker.run("produce other", b"two\n");
    refused(
        "--topic b --as other --no-groups --resume",
        1,
        "are not a prefix of the export",
    );
    assert_eq!(broker.run("consume other --exit-at-end", b""), "two\n");
}

/// Each record must be imported exactly once, regardless of when signals interrupt the import.
#[test]
fn an_import_survives_a_broker_kill_and_can_be_resumed_after_sigterm_or_sigkill() {
    let mut broker = Broker::start();
    broker.run("topic create t --partitions 2", b"");
    let records = varied(&[0, 1], 1000);
    send(&broker.producer(&[]), "t", &records);
    // Small batches make many requests.
    broker.run("topic alter t --set max.message.bytes=3000", b"");
    broker.commit("billing", "t", &[10, 10]);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("t.jsonl").display().to_string();
    broker.run(&format!("topic export t --output {file}"), b"");
    let begin = |broker: &Broker, name: &str| {
        broker.run(&format!("topic create {name} --partitions 2"), b"");
        let arguments = ["topic", "import", &file, "--as", name, "--timeout", "60"];
        let import = cli::command(broker.0.address(), &arguments)
            .spawn()
            .unwrap();
        let mut first = cli::command(
            broker.0.address(),
            &["consume", name, "-n", "1", "-f", "%o\\n"],
        )
        .spawn()
        .unwrap();
        let seen = process::lines(first.stdout.take().unwrap()).recv_timeout(PATIENCE);
        first.kill().unwrap();
        first.wait().unwrap();
        assert_eq!(seen.unwrap(), "0");
        import
    };
    let import = begin(&broker, "outlasting");
    broker.0.kill_and_restart();
    stdout(import.wait_with_output().unwrap());
    assert!(broker.read("outlasting") == records);

    for (name, signal) in [("stopped", Signal::TERM), ("killed", Signal::KILL)] {
        let import = begin(&broker, name);
        kill_process(Pid::from_child(&import), signal).unwrap();
        let ended = import.wait_with_output().unwrap();
        if ended.status.code() == Some(1) {
            assert_told(&ended, 1, "run the same command with --resume");
        }
        broker.run(&format!("topic import {file} --as {name} --resume"), b"");
        assert!(broker.read(name) == records);
        assert_eq!(broker.own_configs(name), ["max.message.bytes=3000"]);
    }
}

#[test]
fn a_resumed_import_writes_only_missing_records_and_keeps_later_group_progress() {
    let broker = Broker::start();
    broker.run("topic create t copy --partitions 2", b"");
    let (producer, records) = (broker.producer(&[]), varied(&[0, 1], 30));
    send(&producer, "t", &records);
    send(
        &producer,
        "copy",
        &first_partition(records[&0][..12].to_vec()),
    );
    broker.commit("billing", "t", &[5, 5]);
    let export = broker.export("t");
    let resume = || {
        broker.json("topic import - --as copy --resume", &export)["topics"][0]["written"].clone()
    };
    // Simulate a consumer that started too early and began at the log end.
    broker.commit("billing", "copy", &[12]);
    assert_eq!(resume(), 48);
    assert_eq!(broker.committed("billing", "copy").0, Offset::Offset(5));
    broker.commit("billing", "copy", &[20, 20]);
    assert_told(
        &broker.attempt("topic import - --as copy --resume", &export),
        0,
        "stays at offset 20, not 5",
    );
    assert_eq!(resume(), 0);
    assert_eq!(broker.read("copy"), records);
    assert_eq!(broker.committed("billing", "copy").0, Offset::Offset(20));
}

#[test]
fn progress_and_remaining_time_are_shown_only_on_a_terminal() {
    let broker = Broker::start();
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("in.csv"), "a,b\n1,2\n").unwrap();
    let commands = r#""$O" produce t --csv < in.csv && "$O" topic export t -o t.gz && "$O" topic import t.gz --as u"#;
    let commands = format!("cd '{}' && {commands}", directory.path().display());
    let shown = Terminal::start(broker.0.address(), &commands).finish();
    for what in [
        "checking [",
        "producing [",
        "exporting [",
        "importing [",
        "comparing u [",
    ] {
        assert!(
            shown
                .split('\r')
                .any(|line| line.contains(what) && line.contains(" left")),
            "{what}: {shown}"
        );
    }
    assert_eq!(broker.attempt("produce t --csv", b"a,b\n1,2\n").stderr, b"");
}
