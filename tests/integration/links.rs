//! `ottla link` between two real brokers.

mod deletions;
mod failover;
mod standby;

use std::fs;
use std::io::{Write as _, read_to_string};
use std::net::TcpStream;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::MetadataRequest;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::cli::{ottla, output_text};
use crate::support::cluster::eventually;
use crate::support::process::Process;
use crate::support::server::Server;

struct Pair {
    source: Process,
    target: Process,
    profiles: TempDir,
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[track_caller]
fn run(broker: &Process, line: &str) -> String {
    feed(broker, line, "")
}

#[track_caller]
fn feed(broker: &Process, line: &str, input: &str) -> String {
    output_text(broker.address(), &words(line), input.as_bytes())
}

fn attempt(broker: &Process, line: &str, input: &str) -> (Option<i32>, String) {
    let output = ottla(broker.address(), &words(line), input.as_bytes());
    (
        output.status.code(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[track_caller]
fn assert_fails(broker: &Process, line: &str, code: i32, message: &str) {
    let (exit, text) = attempt(broker, line, "");
    assert!(
        exit == Some(code) && text.contains(message),
        "{line}: {exit:?}: {text}"
    );
}

#[track_caller]
fn await_output(broker: &Process, line: &str, part: &str) {
    eventually(part, || attempt(broker, line, "").1, |it| it.contains(part));
}

fn values(broker: &Process, topic: &str) -> String {
    run(broker, &format!("consume {topic} --offset start --exit"))
}

impl Pair {
    /// The source has the topic `orders`, with the records a, b and c.
    fn start() -> Self {
        Self::start_with(&[])
    }

    fn start_with(more: &[(&str, &str)]) -> Self {
        let profiles = tempfile::tempdir().unwrap();
        let mut settings = vec![
            ("REGISTRY_LISTEN", "127.0.0.1:0"),
            ("LINKS_PROFILES_DIR", profiles.path().to_str().unwrap()),
        ];
        settings.extend_from_slice(more);
        let pair = Self {
            source: Process::start(&settings),
            target: Process::start(&settings),
            profiles,
        };
        pair.point_at(&pair.source, "");
        run(&pair.source, "topic create orders --partitions 1");
        feed(&pair.source, "produce orders", "a\nb\nc\n");
        pair
    }

    fn profile(&self) -> String {
        format!("{}/old.properties", self.profiles.path().display())
    }

    fn point_at(&self, source: &Process, more: &str) {
        fs::write(
            self.profile(),
            format!("bootstrap.servers={}\n{more}", source.address()),
        )
        .unwrap();
    }

    fn verify(&self) -> String {
        format!("link verify old --source-profile {}", self.profile())
    }

    #[track_caller]
    fn await_equal(&self) {
        eventually(
            "the clusters are equal",
            || attempt(&self.target, &self.verify(), ""),
            |it| it.0 == Some(0),
        );
    }
}

#[test]
fn a_mirror_follows_its_source_and_continues_its_offsets_after_a_promotion() {
    let mut pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "topic trim orders --before 1");
    run(source, "group reset billing --topics orders --to 2 --apply");
    run(source, "group reset retired --topics orders --to 3 --apply");
    run(source, "topic create other --partitions 1");
    run(
        source,
        "topic create orders-state --partitions 1 --config cleanup.policy=compact",
    );
    for lines in ["a:1\nb:1\n", "c:1\n", "a:2\nc:2\n"] {
        feed(source, "produce orders-state -K :", lines);
    }
    run(source, "topic compact orders-state");

    assert!(run(target, "link create old --topics orders.* --dry-run").contains("2 new mirrors"));
    assert_fails(target, "link describe old", 4, "does not exist");
    run(target, "link create old --topics orders.*");
    pair.await_equal();
    assert_eq!(values(target, "orders"), "b\nc\n");
    assert_eq!(
        target.connect().try_produce("orders", 0, 1, 1),
        Err(ErrorCode::POLICY_VIOLATION)
    );
    assert_fails(
        target,
        "topic add-partitions orders --add 1",
        1,
        "read-only mirror",
    );
    assert_fails(target, "topic trim orders --before end", 1, "");
    assert_fails(target, "link delete old", 1, "still has mirrors");
    assert_fails(target, "topic describe other", 4, "");

    feed(source, "produce orders-state -K :", "b:2\n");
    run(source, "topic compact orders-state");
    run(source, "topic add-partitions orders --add 1");
    run(source, "topic alter orders --set retention.ms=-1");
    run(
        source,
        "topic create orders-new --partitions 2 --config ottla.retention.wait.for.queues=true",
    );
    pair.target.kill_and_restart();
    let Pair { source, target, .. } = &pair;
    pair.await_equal();

    assert!(run(target, "topic describe orders-new").contains("wait.for.queues"));
    run(source, "group reset audit --topics orders --to end --apply");
    await_output(target, "group export retired", "orders");
    run(source, "group delete retired");
    run(target, "link promote old --all --apply --wait 120");
    assert!(
        !attempt(target, "group export retired", "")
            .1
            .contains("orders")
    );
    for group in ["billing", "audit"] {
        let offsets = |broker| {
            serde_json::from_str::<Value>(&run(broker, &format!("group export {group}"))).unwrap()
        };
        assert_eq!(offsets(target), offsets(source));
    }
    let topics = target.connect().ask(&MetadataRequest::default()).topics;
    let mut partitions = topics
        .iter()
        .filter(|it| !it.is_internal)
        .flat_map(|it| &it.partitions);
    assert!(partitions.all(|it| it.leader_epoch > 1_000));
    pair.target.kill_and_restart();
    let Pair { source, target, .. } = &pair;
    assert_eq!(target.connect().produce("orders", 0, 1, 1), 3);
    pair.await_equal();

    run(target, "topic delete orders-new");
    pair.await_equal();
    run(target, "link pause old");
    source.connect().produce("orders", 0, 2, 1);
    await_output(target, "link describe old", "wrote 2 offsets at the source");
    assert_fails(
        target,
        &pair.verify(),
        1,
        "promoted at offset 3, but the source ends at 5",
    );
    run(target, "link resume old");
    run(source, "topic delete orders-state");
    run(source, "topic create orders-state --partitions 1");
    feed(source, "produce orders-state", "1\n2\n3\n");
    await_output(target, "link describe old", "wrote 3 offsets");
    run(target, "topic create orders-both --partitions 1");
    run(source, "topic create orders-both --partitions 1");
    assert_fails(target, "link promote old --all", 1, "already exists");
    run(target, "link delete old");
    assert_eq!(target.connect().produce("orders", 0, 1, 1), 4);

    run(target, "topic delete orders");
    run(target, "topic create orders");
    assert!(
        !attempt(target, "group export billing", "")
            .1
            .contains("orders")
    );
}

#[test]
fn a_source_that_is_replaced_or_loses_a_topic_takes_no_record_from_the_mirror() {
    let mut pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(target, "link create old --topics .*");
    pair.await_equal();

    run(source, "topic delete orders");
    await_output(target, "link describe old", "source-deleted");
    assert_fails(
        target,
        "link resync old --topics orders --apply",
        1,
        "could not be copied again",
    );
    run(source, "topic create orders --partitions 1");
    feed(source, "produce orders", "x\nb\nc\nd\n");
    await_output(target, "link describe old", "re-created");
    assert_fails(target, "link promote old --all", 1, "re-created");
    assert_fails(
        target,
        &(pair.verify() + " --wait 1"),
        1,
        "offset 0 differ in their value",
    );
    run(target, "link resync old --topics orders");
    assert_eq!(values(target, "orders"), "a\nb\nc\n");

    run(
        target,
        "topic alter orders --set local.retention.bytes=123456",
    );
    run(target, "link resync old --topics orders --apply");
    assert!(run(target, "topic describe orders --format json").contains("123456"));
    assert_fails(target, "topic create orders", 1, "already exists");
    pair.await_equal();
    let stranger = Process::start(&[]);
    pair.point_at(&stranger, "");
    pair.target.kill_and_restart();
    await_output(&pair.target, "link describe old", "belongs to cluster");
    assert_eq!(values(&pair.target, "orders"), "x\nb\nc\nd\n");
}

#[test]
fn a_source_that_has_lost_its_tail_stops_the_mirror_for_good() {
    let mut pair = Pair::start();
    run(&pair.target, "link create old --topics .*");
    pair.source.kill();
    let restored = Process::start_on_copy(&pair.source.data_dir(), &[]);
    pair.source.kill_and_restart();
    feed(&pair.source, "produce orders", "lost\n");
    pair.await_equal();

    run(&pair.target, "link pause old");
    pair.source.kill();
    pair.point_at(&restored, "");
    run(&pair.target, "link resume old");
    await_output(&pair.target, "link describe old", "diverged");
    feed(&restored, "produce orders", "d\ne\n");
    pair.target.kill_and_restart();
    await_output(&pair.target, "link describe old", "truncated to offset 3");
    assert_fails(&pair.target, "link promote old --all", 1, "truncated");
    assert_eq!(values(&pair.target, "orders"), "a\nb\nc\nlost\n");
}

#[test]
fn missed_offsets_and_shared_producer_ids_need_the_operators_consent() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(target, "topic create local --partitions 1");
    feed(target, "produce local", "this takes a producer id\n");
    run(source, "topic trim orders --before end");
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link pause old");
    assert_fails(target, "link promote old --all", 1, "paused");
    feed(source, "produce orders", "d\ne\n");
    run(source, "topic trim orders --before end");
    feed(source, "produce orders --no-idempotence", "f\n");
    run(target, "link resume old");
    pair.await_equal();

    assert_fails(target, "link promote old --all", 1, "deleted 2 offsets");
    assert_fails(
        target,
        "link promote old --all --accept-incomplete",
        1,
        "--restart-producers",
    );
    run(
        target,
        "link promote old --all --accept-incomplete --restart-producers --apply --wait 120",
    );
    feed(target, "produce orders", "g\n");
    assert_eq!(values(target, "orders"), "f\ng\n");
}

#[test]
fn schemas_keep_their_ids_and_the_registry_opens_with_its_promotion() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    let register = |broker, name: &str| {
        let (code, text) = attempt(
            broker,
            &format!("schema register {name} --type avro --format json"),
            &format!("\"{name}\""),
        );
        (code == Some(0)).then(|| serde_json::from_str::<Value>(&text).unwrap()["id"].clone())
    };
    register(source, "int").unwrap();
    pair.point_at(
        source,
        &format!(
            "schema.registry.url=http://{}",
            source.port("registry").unwrap()
        ),
    );
    run(target, "link create old --topics .*");
    await_output(target, "schema config", "READONLY");
    assert_eq!(
        (register(target, "int"), register(target, "long")),
        (Some(json!(1)), None)
    );

    let schema = "\"long\"";
    assert_eq!(
        attempt(target, "schema register :.new:long --type avro", schema).0,
        Some(1)
    );

    run(source, "schema delete int");
    run(source, "schema delete int --permanent");
    feed(source, "schema register int --type avro", "\"float\"");
    register(source, "string").unwrap();
    assert_fails(
        target,
        "link promote old --schemas",
        1,
        "promote all topics before",
    );
    run(target, "link promote old --all --apply --wait 120");
    assert_eq!(
        ["long", "string"].map(|it| register(target, it).unwrap()),
        [json!(4), json!(3)]
    );
    assert!(run(target, "schema get int").contains("float"));
    assert!(run(target, "schema get --id 1").contains("int"));
    feed(target, "schema register :.new:long --type avro", schema);
    let rollback = format!(
        "link rollback old --all --source-profile {}",
        pair.profile()
    );
    assert_fails(target, &rollback, 1, "may give to another schema");
}

#[test]
fn a_link_that_cannot_work_is_refused_with_the_cause() {
    let pair = Pair::start();
    let target = &pair.target;
    assert_fails(
        target,
        "link create ../old --topics .*",
        2,
        "letters, digits",
    );
    assert_fails(
        target,
        "link create old --topics (",
        2,
        "regular expression",
    );
    assert_fails(target, "link create old --topics .* --rate 50", 2, "unit");
    assert_fails(target, "link create old --topics order", 1, "whole name");
    assert_fails(target, "link create new --topics .*", 1, "new.properties");
    assert_fails(
        &Process::start(&[]),
        "link create old --topics .*",
        1,
        "links.profiles_dir",
    );
    run(target, "topic create orders --partitions 1");
    assert_fails(
        target,
        "link create old --topics .*",
        1,
        "already exists in this cluster",
    );
    pair.point_at(target, "");
    assert_fails(
        target,
        "link create old --topics .*",
        1,
        "this cluster itself",
    );
    assert_eq!(run(target, "link list --format json").trim(), "[]");
}

#[test]
fn a_group_that_would_skip_records_blocks_the_promotion() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "group reset billing --topics orders --to 3 --apply");
    run(source, "group reset billing --topics orders --to 1 --apply");
    assert_fails(target, "link promote old --all", 1, "--keep-local-offsets");
    run(
        target,
        "link promote old --all --keep-local-offsets --apply --wait 120",
    );
}

#[test]
fn a_mirror_is_not_silently_compacted_more_than_its_source() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(
        source,
        "topic create state --partitions 1 --config cleanup.policy=compact",
    );
    run(target, "link create old --topics .* --sync-configs false");
    pair.await_equal();
    assert_fails(
        target,
        "topic alter orders --set cleanup.policy=compact",
        1,
        "read-only mirror",
    );

    run(target, "link pause old");
    run(source, "topic trim orders --before 2");
    assert_fails(target, &(pair.verify() + " --wait 1"), 1, "spanned 2 to 3");
    run(source, "topic alter state --set cleanup.policy=delete");
    run(target, "link resume old");
    await_output(target, "link describe old", "stopped compacting");
    await_output(target, "link promote old --all", "stopped compacting");
    assert_fails(target, "link failover old --all", 0, "stopped compacting");
}

#[test]
fn a_compacted_source_that_starts_from_old_disks_is_a_divergence() {
    let mut pair = Pair::start();
    run(
        &pair.source,
        "topic create state --partitions 1 --config cleanup.policy=compact",
    );
    pair.source.kill();
    let restored = Process::start_on_copy(&pair.source.data_dir(), &[]);
    pair.source.kill_and_restart();
    feed(&pair.source, "produce state -K :", "a:old\n");
    run(&pair.target, "link create old --topics state");
    pair.await_equal();

    run(&pair.target, "link pause old");
    pair.source.kill();
    feed(&restored, "produce state -K :", "a:new\n");
    pair.point_at(&restored, "");
    run(&pair.target, "link resume old");
    await_output(&pair.target, "link describe old", "diverged");
}

#[test]
fn a_chain_of_links_is_promoted_from_its_head() {
    let pair = Pair::start();
    run(&pair.target, "link create old --topics .*");
    pair.await_equal();
    let directory = pair.profiles.path();
    let last = Process::start(&[("LINKS_PROFILES_DIR", directory.to_str().unwrap())]);
    let profile = format!("bootstrap.servers={}", pair.target.address());
    fs::write(directory.join("middle.properties"), profile).unwrap();
    run(&last, "link create middle --topics .*");
    await_output(&last, "link promote middle --all", "is itself a mirror");
}

#[test]
fn a_link_to_an_embedded_broker_fails_with_the_cause() {
    let (pair, source) = (Pair::start(), Server::start());
    let profile = format!("bootstrap.servers={}\n", source.address());
    fs::write(pair.profile(), profile).unwrap();
    source.connect().create_topic("orders", 1);
    let create = "link create old --topics orders";
    assert_fails(&pair.target, create, 3, "Embedded brokers never start them");
}

#[test]
fn a_link_closes_its_fetch_connection_to_a_broker_that_leads_none_of_its_partitions() {
    let pair = Pair::start_with(&[("ADMIN_LISTEN", "127.0.0.1:0")]);
    let connections = || {
        let mut admin = TcpStream::connect(pair.source.port("admin").unwrap()).unwrap();
        let request = b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n";
        admin.write_all(request).unwrap();
        let metrics = read_to_string(admin).unwrap();
        let mut lines = metrics.lines();
        lines.find_map(|it| it.strip_prefix("ottla_kafka_connections ")?.parse().ok())
    };
    let await_connections = |count: u32| {
        eventually("the count is reached", connections, |it| *it == Some(count));
    };
    run(&pair.target, "link create old --topics orders");
    await_output(&pair.target, "consume orders --offset start --exit", "c\n");
    // One is for fetching, and one watches its leader. The others are for metadata and syncs.
    await_connections(10);

    run(&pair.source, "topic delete orders");
    await_connections(8);
}

#[test]
fn a_mirror_that_cannot_be_created_is_not_announced() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "topic create a.b --partitions 1");
    run(target, "topic create a_b --partitions 1");
    for flag in [" --dry-run", ""] {
        let (code, text) = attempt(target, &format!("link create old --topics .*{flag}"), "");
        assert_eq!(code, Some(0), "{text}");
        assert!(text.contains("with 1 new mirror:\n  orders\n"), "{text}");
        assert!(text.contains("cannot create topic a.b"), "{text}");
    }
}

#[test]
fn migrate_copy_sets_group_configs_that_are_hidden_while_unset() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(
        source,
        "queue config app --set streams.num.warmup.replicas=3",
    );
    let copy = format!(
        "migrate copy --only group-configs --source {}",
        source.address()
    );
    assert!(run(target, &format!("{copy} --dry-run")).contains("to create"));
    assert!(run(target, &copy).contains("created"));
    assert!(run(target, &copy).contains("unchanged"));
}

#[test]
fn migrate_copy_creates_the_other_topics_if_the_first_is_refused() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "topic create a.b --partitions 1");
    run(target, "topic create a_b --partitions 1");
    let copy = format!("migrate copy --only topics --source {}", source.address());
    assert_fails(target, &copy, 1, "a.b");
    assert!(run(target, "topic list").contains("orders"));
}

#[test]
fn migrate_copy_skips_only_the_fences_of_promoted_topics() {
    let pair = Pair::start_with(&[("SECURITY_SUPER_USERS", "User:ANONYMOUS")]);
    let Pair { source, target, .. } = &pair;
    run(
        source,
        "acl deny --principal * --topic orders --topic frozen --operation write",
    );
    run(target, "link create old --topics orders");
    pair.await_equal();
    await_output(target, "link describe old", "counts as a fence");
    let copy = format!("migrate copy --only acls --source {}", source.address());
    let (_, text) = attempt(target, &format!("{copy} --dry-run"), "");
    assert!(
        text.contains("warning") && !text.contains("skipped"),
        "{text}"
    );

    let promote = format!(
        "link promote old --all --apply --wait 120 --fence --source-profile {}",
        pair.profile()
    );
    let (code, text) = attempt(target, &promote, "");
    assert!(
        code == Some(0) && !text.contains("counts as a fence"),
        "{text}"
    );
    let (_, text) = attempt(target, &copy, "");
    assert!(text.contains("counts as its fence"), "{text}");
    assert!(text.contains("deny all users Write on frozen;"), "{text}");
    let acls = run(target, "acl list");
    assert!(
        acls.contains("frozen") && !acls.contains("orders"),
        "{acls}"
    );

    source.connect().produce("orders", 0, 1, 1);
    await_output(target, "link describe old", "wrote 1 offset at");
    await_output(target, "link delete old --dry-run", "has 1 offset at");
}
