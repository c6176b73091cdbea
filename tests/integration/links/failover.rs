//! Failing over, and the ways back.

use super::*;
use crate::support::coordinator::await_coordinators;
use crate::support::transactional::{Identity, V2};

const GAP: i64 = 1 << 30;

pub(super) fn committed(broker: &Process, group: &str) -> Value {
    let text = attempt(broker, &format!("group describe {group} --format json"), "").1;
    serde_json::from_str::<Value>(&text).unwrap_or_default()["groups"][0]["offsets"][0]["committed"]
        .clone()
}

#[track_caller]
pub(super) fn await_committed(broker: &Process, group: &str, offset: i64) {
    eventually(
        "the offset is synced",
        || committed(broker, group),
        |it| *it == offset,
    );
}

/// A consumer fails if the records are deleted while it reads them.
#[track_caller]
pub(super) fn await_empty(broker: &Process, topic: &str) {
    let line = format!("consume {topic} --offset start --exit");
    eventually(
        "the records are deleted",
        || attempt(broker, &line, ""),
        |it| it.0 == Some(0) && it.1.is_empty(),
    );
}

impl Pair {
    /// Lets the source reach the target as link `new`, and returns the command that reverses it.
    fn reverse(&self) -> String {
        let profile = self.profiles.path().join("new.properties");
        fs::write(
            &profile,
            format!("bootstrap.servers={}", self.target.address()),
        )
        .unwrap();
        format!(
            "link reverse new --all --apply --source-profile {}",
            profile.display()
        )
    }

    /// Starts a broker from a copy of the source's present disk.
    pub(super) fn copy_source(&mut self) -> Process {
        self.source.kill();
        let directory = self.profiles.path().to_str().unwrap();
        let copy = Process::start_on_copy(
            &self.source.data_dir(),
            &[("LINKS_PROFILES_DIR", directory)],
        );
        self.source.kill_and_restart();
        copy
    }

    /// Returns a command in the target that makes its topics mirrors again.
    fn demote(&self, verb: &str) -> String {
        format!(
            "link {verb} old --all --apply --source-profile {}",
            self.profile()
        )
    }
}

#[test]
fn a_failover_skips_unmirrored_offsets_and_the_old_source_exports_them_before_it_follows() {
    let mut pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "topic create quiet --partitions 1");
    feed(source, "produce quiet", "q\n");
    run(source, "group reset audit --topics quiet --to 0 --apply");
    run(source, "group reset billing --topics orders --to 2 --apply");
    run(target, "link create old --topics .*");
    await_committed(target, "billing", 2);
    run(target, "link pause old");
    await_output(target, "link describe old", "paused");
    pair.target.kill_and_restart();
    feed(&pair.source, "produce orders", "d\ne\n");
    run(
        &pair.source,
        "group reset late --topics orders --to end --apply",
    );
    pair.source.kill();

    let target = &pair.target;
    assert!(run(target, "link failover old --all").contains("would fail over 2 topics"));
    assert_fails(target, "link delete old", 1, "still has mirrors");
    run(target, "link failover old --all --apply");
    feed(target, "produce orders", "x\ny\nz\n");
    assert_eq!(run(target, "consume orders --offset 5 --exit"), "x\ny\nz\n");
    assert_eq!(target.connect().produce("quiet", 0, 1, 1), 1 + GAP);
    run(target, "group reset audit --topics quiet --to end --apply");

    pair.source.kill_and_restart();
    let Pair { source, target, .. } = &pair;
    pair.point_at(source, "");
    await_output(
        target,
        "link describe old",
        "2 offsets that the link never mirrored",
    );
    assert_fails(
        target,
        &pair.demote("rollback"),
        1,
        "have been written here",
    );
    assert_fails(source, &pair.reverse(), 1, "--export FILE");
    let export = |file: &str| format!("{} --export {file}", pair.reverse());
    assert_fails(source, &export(&pair.profile()), 1, "name a new file");
    assert_eq!(
        source.connect().try_produce("orders", 0, 1, 1),
        Err(ErrorCode::POLICY_VIOLATION)
    );
    assert_eq!(values(source, "orders"), "a\nb\nc\nd\ne\n");

    let file = pair.profile() + ".jsonl";
    let (code, text) = attempt(source, &export(&file), "");
    assert!(
        code == Some(0) && text.contains("copied again: orders\n"),
        "{text}"
    );
    feed(
        target,
        "produce orders --json",
        &fs::read_to_string(file).unwrap(),
    );
    run(source, "link promote new --all --apply --wait 120");
    assert_eq!(values(source, "orders"), "a\nb\nc\nx\ny\nz\nd\ne\n");
    assert_eq!(committed(source, "audit"), 2 + GAP);
    assert_eq!(committed(source, "late"), 3);
    assert_eq!(source.connect().produce("quiet", 0, 1, 1), 2 + GAP);
    assert_fails(source, &pair.reverse(), 1, "promoted here more recently");

    run(target, &pair.demote("reverse"));
    pair.await_equal();
    for (broker, line) in [(source, "link describe new"), (target, "link describe old")] {
        eventually(
            "no problem is left",
            || attempt(broker, line, ""),
            |it| it.0 == Some(0),
        );
    }
}

#[test]
fn an_old_source_with_other_records_at_the_same_offsets_is_not_reversed_in_place() {
    let mut pair = Pair::start();
    let restored = pair.copy_source();
    feed(&pair.source, "produce orders", "mirrored\n");
    run(&pair.target, "link create old --topics .*");
    pair.await_equal();
    pair.source.kill();
    run(&pair.target, "link failover old --all --apply --gap 0");
    assert_eq!(pair.target.connect().produce("orders", 0, 1, 1), 4);

    feed(&restored, "produce orders", "other\n");
    let file = pair.profile() + ".jsonl";
    run(&restored, &format!("{} --export {file}", pair.reverse()));
    let saved: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    assert_eq!(saved["value"], "other");
}

#[test]
fn a_rollback_advances_the_sources_groups_no_further_than_the_mirrored_end() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "group reset billing --topics orders --to 1 --apply");
    run(source, "group reset ahead --topics orders --to 1 --apply");
    run(target, "link create old --topics .*");
    await_committed(target, "ahead", 1);
    assert_fails(target, &pair.demote("rollback"), 4, "no promoted topic");
    run(target, "link failover old --all --apply");
    feed(source, "produce orders", "d\ne\n");
    run(source, "group reset ahead --topics orders --to 4 --apply");
    run(
        target,
        "group reset billing --topics orders --to end --apply",
    );

    run(
        source,
        "group reset unsynced --topics orders --to 1 --apply",
    );
    for group in ["unsynced", "new"] {
        run(
            target,
            &format!("group reset {group} --topics orders --to end --apply"),
        );
    }

    let rollback = |more| pair.demote("rollback") + more;
    assert_fails(target, &rollback(""), 1, "lower them to at most [3]");
    assert_fails(target, &rollback(" --export -"), 2, "needs a file");
    run(
        target,
        &rollback(" --discard-gap --advance-groups billing,ahead"),
    );
    assert_eq!(
        ["billing", "ahead", "unsynced", "new"].map(|it| committed(source, it)),
        [3, 4, 1, 3]
    );
    pair.await_equal();
    await_committed(target, "billing", 3);

    run(target, "link promote old --all --apply --wait 120");
    run(
        target,
        "group reset billing --topics orders --to end --apply",
    );
    run(target, &rollback(""));
    assert_eq!(committed(source, "billing"), 5);
}

#[test]
fn a_failover_during_the_first_copy_leaves_no_group_without_an_offset_and_reuses_no_schema_id() {
    let mut pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    let registry = source.port("registry").unwrap();
    pair.point_at(source, &format!("schema.registry.url=http://{registry}"));
    feed(
        source,
        "produce orders --batch-bytes 20000",
        &("x".repeat(9_999) + "\n").repeat(500),
    );
    run(source, "topic trim orders --before 1");
    run(
        source,
        "group reset billing --topics orders --to end --apply",
    );
    run(target, "link create old --topics .* --rate 10kB");
    await_committed(target, "billing", 0);
    await_output(target, "link describe old", "mirroring");
    pair.source.kill();

    let report = run(
        &pair.target,
        "link failover old --all --apply --format json",
    );
    let plan = &serde_json::from_str::<Value>(&report).unwrap()["plans"]["orders"][0];
    assert!(plan["lag_offsets"].as_i64() > Some(0), "{plan}");
    assert_eq!(plan["gap_end"], 503 + GAP);
    assert_eq!(committed(&pair.target, "billing"), 1);
    assert!(
        feed(
            &pair.target,
            "schema register int --type avro --format json",
            "\"int\""
        )
        .contains("100001")
    );
}

#[test]
fn a_rollback_advances_no_group_in_a_source_that_has_reused_offsets() {
    let mut pair = Pair::start();
    run(
        &pair.source,
        "group reset billing --topics orders --to 3 --apply",
    );
    let restored = pair.copy_source();
    let Pair { source, target, .. } = &pair;
    feed(source, "produce orders", "mirrored\n");
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link promote old --all --apply --wait 120");
    run(
        target,
        "group reset billing --topics orders --to end --apply",
    );

    feed(&restored, "produce orders", "other\n");
    pair.point_at(&restored, "");
    pair.source.kill();
    run(
        &pair.target,
        &format!(
            "{} --export {}.jsonl",
            pair.demote("rollback"),
            pair.profile()
        ),
    );
    assert_eq!(committed(&restored, "billing"), 3);
}

#[test]
fn a_failback_exports_reused_offsets_that_were_trimmed_and_keeps_groups_in_range() {
    let mut pair = Pair::start();
    let restored = pair.copy_source();
    let Pair { source, target, .. } = &pair;
    feed(source, "produce orders", "mirrored\n");
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link failover old --all --apply");
    run(target, "topic trim orders --before end");

    feed(&restored, "produce orders", "reused\nnew\n");
    run(&restored, "group reset late --topics orders --to 1 --apply");
    let file = pair.profile() + ".jsonl";
    run(&restored, &format!("{} --export {file}", pair.reverse()));
    let saved = fs::read_to_string(file).unwrap();
    assert!(
        saved.lines().count() == 2 && saved.contains("reused"),
        "{saved}"
    );
    run(&restored, "link promote new --all --apply --wait 120");
    assert_eq!(committed(&restored, "late"), 4 + GAP);
}

#[test]
fn a_topic_that_is_still_demoting_does_not_delay_the_failover_of_others() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "topic create open --partitions 1");
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link failover old --all --apply");
    run(source, "topic trim orders --before 1");

    let (mut client, mut producer) = (source.connect(), Identity::new("forgotten"));
    await_coordinators(&mut client, &producer.find_coordinator());
    let given = eventually(
        "a producer id",
        || client.ask(&producer.init()),
        |it| it.error_code == ErrorCode::NONE,
    );
    (producer.id, producer.epoch) = (given.producer_id, given.producer_epoch);
    client.ask_in(V2.produce, &producer.produce("open", 0, "x"));
    assert_fails(
        source,
        &(pair.reverse() + " --wait 1"),
        3,
        "is not complete",
    );
    await_output(source, "link describe new", "100%");

    let failover = "link failover new --all --apply";
    assert_fails(source, failover, 1, "transactions have ended: open");
    assert_fails(source, failover, 1, "missed earlier records");
    assert_eq!(source.connect().produce("orders", 0, 1, 1), 3 + 2 * GAP);
}

#[test]
fn a_partition_that_is_added_after_a_failover_starts_with_a_gap() {
    let pair = Pair::start();
    let target = &pair.target;
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link failover old --all --apply");
    run(target, "topic add-partitions orders --add 1");
    assert_eq!(target.connect().produce("orders", 0, 1, 1), 3 + GAP);
    feed(target, "produce orders --partition 1", "x\ny\n");
    assert_eq!(
        run(target, "consume orders --partition 1 --offset 1 --exit"),
        "x\ny\n"
    );
}

#[test]
fn a_rollback_exports_the_sources_lost_tail_and_leaves_unsynced_schemas_alone() {
    let mut pair = Pair::start();
    let restored = pair.copy_source();
    let Pair { source, target, .. } = &pair;
    feed(source, "produce orders", "lost\n");
    feed(target, "schema register own --type avro", "\"int\"");
    run(target, "link create old --topics .* --sync-schemas false");
    pair.await_equal();
    run(target, "link failover old --all --apply --gap 0");

    pair.point_at(
        &restored,
        &format!(
            "schema.registry.url=http://{}",
            source.port("registry").unwrap()
        ),
    );
    pair.target.kill_and_restart();
    let file = pair.profile() + ".jsonl";
    run(
        &pair.target,
        &format!("{} --export {file}", pair.demote("rollback")),
    );
    assert!(fs::read_to_string(file).unwrap().contains("lost"));
}

#[test]
fn topics_that_mirror_each_other_keep_their_records_until_one_fails_over() {
    let mut pair = Pair::start();
    let earlier = pair.copy_source();
    let Pair { source, target, .. } = &pair;
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link failover old --all --apply --gap 0");
    run(source, &pair.reverse());
    // As if both commands ran at once, the rollback sees the source before its reversal.
    pair.point_at(&earlier, "");
    run(target, &pair.demote("rollback"));
    pair.point_at(source, "");

    for line in [&pair.reverse(), "link resync new --topics orders --apply"] {
        assert_fails(source, line, 1, "a mirror in both clusters");
    }
    assert_fails(
        target,
        &pair.demote("rollback"),
        1,
        "a mirror in both clusters",
    );
    run(target, "link failover old --all --apply");
    run(source, &pair.reverse());
    assert_eq!(values(source, "orders"), "a\nb\nc\n");
}

#[test]
fn retention_keeps_an_idle_gap_and_a_reversal_does_not_inherit_it_unasked() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "topic create gone --partitions 1");
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(source, "topic delete gone");
    await_output(target, "link describe old", "source-deleted");
    assert_fails(
        target,
        "link failover old --topics gone",
        0,
        "topic gone had stopped",
    );
    assert_fails(
        target,
        "link failover old --topics orders,typo",
        4,
        "'typo'",
    );
    run(target, "link failover old --topics orders --apply");

    run(target, "topic alter orders --set retention.bytes=0");
    await_empty(target, "orders");
    assert_fails(source, &pair.reverse(), 1, "set retention.bytes=0 here too");
    assert_eq!(values(source, "orders"), "a\nb\nc\n");
    let described = run(target, "topic describe orders --format json").replace(' ', "");
    assert!(
        described.contains(r#""log_start_offset":3,"#),
        "{described}"
    );
}

#[test]
fn a_topic_without_a_mirror_is_named_while_the_source_is_down() {
    const KNOWN: &str = "so their records are missing here: taken\n";
    const POSSIBLE: &str = "its records are missing here: local, taken\n";
    let mut pair = Pair::start();
    run(&pair.target, "link create old --topics .* --exclude other");
    pair.await_equal();
    for topic in ["local", "other", "taken"] {
        run(
            &pair.target,
            &format!("topic create {topic} --partitions 1"),
        );
    }
    run(&pair.source, "topic create taken --partitions 1");
    await_output(&pair.target, "link describe old", "taken already exists");

    pair.source.kill();
    eventually(
        "the outage replaces the problem",
        || attempt(&pair.target, "link describe old", "").1,
        |it| !it.contains("already exists") && it.contains(KNOWN),
    );
    assert_fails(&pair.target, "link failover old --all", 1, KNOWN);
    run(&pair.target, "link failover old --topics orders");
    // The second run only repeats the report.
    for _ in 0..2 {
        let failover = "link failover old --all --apply";
        assert_fails(&pair.target, failover, 1, "cannot fail over: taken\n");
    }
    assert_eq!(pair.target.connect().produce("orders", 0, 1, 1), 3 + GAP);

    pair.target.kill_and_restart();
    await_output(&pair.target, "link describe old", KNOWN);
    await_output(&pair.target, "link describe old", POSSIBLE);
    let failover = "link failover old --all --apply";
    assert_fails(&pair.target, failover, 1, "cannot fail over: taken\n");
}

#[test]
fn a_failover_fails_for_a_topic_whose_mirror_was_refused() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "topic create a.b --partitions 1");
    run(target, "topic create a_b --partitions 1");
    attempt(target, "link create old --topics .*", "");
    await_output(target, "link describe old", "cannot create topic a.b");
    let failover = "link failover old --all --apply --format json";
    assert_fails(target, failover, 1, "cannot fail over: a.b\n");
}

#[test]
fn a_failover_fails_for_a_topic_that_the_abridged_warning_omits() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    let taken = Vec::from_iter((10..22).map(|it| format!("logs-{it}"))).join(" ");
    run(target, "link create old --topics .*");
    for broker in [target, source] {
        run(
            broker,
            &format!("topic create {taken} shop-taken --partitions 1"),
        );
    }
    // Once this has a mirror, the link has also seen the earlier topics.
    run(source, "topic create shop-orders --partitions 1");
    await_output(target, "link describe old", "shop-orders");
    await_output(target, "link describe old", "logs-19, and 3 more");

    let failover = "link failover old --topics shop-.*";
    assert_fails(target, failover, 1, "cannot fail over: shop-taken\n");
    // This warning is all that remains after a controller election.
    assert_fails(
        target,
        failover,
        1,
        "its records are missing here: shop-taken\n",
    );
    run(target, "link failover old --topics shop-orders");
}
