//! What a standby needs besides records, and what applications do on it too early.

use ottla_protocol::messages::metadata::MetadataRequestTopic;

use super::failover::{await_committed, committed};
use super::*;

#[track_caller]
fn await_absent(broker: &Process, line: &str, part: &str) {
    eventually(part, || run(broker, line), |it| !it.contains(part));
}

#[track_caller]
fn await_removed(broker: &Process, group: &str) {
    let offset = || committed(broker, group);
    eventually("the offset is removed", offset, Value::is_null);
}

#[test]
fn group_configs_and_quotas_follow_the_source_and_local_ones_stay() {
    let mut pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "group reset jobs --topics orders --to 1 --apply");
    run(
        source,
        "queue config jobs --set share.retry.backoff.ms=4321",
    );
    run(
        source,
        "quota set --principal ann --producer-byte-rate 777001",
    );
    run(
        target,
        "quota set --principal bob --producer-byte-rate 777002",
    );
    run(target, "link create old --topics .*");
    await_output(target, "queue config jobs", "4321");
    await_output(target, "quota list --format json", "777001");

    pair.target.kill_and_restart();
    let Pair { source, target, .. } = &pair;
    run(
        source,
        "queue config jobs --set share.retry.backoff.ms=5432",
    );
    run(source, "quota delete --principal ann");
    await_output(target, "queue config jobs", "5432");
    await_absent(target, "quota list --format json", "777001");
    assert!(run(target, "quota list --format json").contains("777002"));
}

#[test]
fn a_queue_that_runs_here_does_not_get_the_configs_of_its_namesake() {
    let mut pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(
        source,
        "queue config workers --set share.record.ttl.ms=54321",
    );
    run(target, "topic create jobs --partitions 1");
    run(
        target,
        "queue reset workers --topic jobs --to start --apply",
    );
    run(target, "link create old --topics orders");
    await_output(target, "link describe old", "workers is in use here");
    assert!(!run(target, "queue config workers").contains("54321"));

    pair.source.kill();
    pair.target.kill_and_restart();
    await_output(
        &pair.target,
        "link failover old --all",
        "workers is in use here",
    );
}

#[test]
fn a_deletion_at_the_source_is_remembered_after_a_restart() {
    let mut pair = Pair::start();
    run(&pair.target, "link create old --topics .*");
    pair.await_equal();
    run(&pair.source, "topic delete orders");
    // Once this has a mirror, the link has also seen the deletion.
    run(&pair.source, "topic create later --partitions 1");
    await_output(&pair.target, "link describe old", "later");

    pair.source.kill();
    pair.target.kill_and_restart();
    await_output(&pair.target, "link describe old", "source-deleted");
    assert_fails(
        &pair.target,
        "link failover old --all --apply",
        0,
        "had stopped",
    );
}

#[test]
fn a_synced_offset_is_removed_once_the_source_no_longer_has_it() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "group reset gone --topics orders --to 1 --apply");
    run(target, "link create old --topics .*");
    await_committed(target, "gone", 1);
    run(target, "group reset local --topics orders --to 2 --apply");

    run(source, "group delete gone");
    await_removed(target, "gone");
    assert_eq!(committed(target, "local"), 2);
}

#[test]
fn offsets_that_vanish_with_the_sources_topic_stay_in_the_mirror() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(source, "topic create other --partitions 1");
    run(source, "group reset billing --topics orders --to 2 --apply");
    run(source, "group reset gone --topics other --to 0 --apply");
    run(target, "link create old --topics .*");
    await_committed(target, "billing", 2);
    await_committed(target, "gone", 0);

    run(source, "topic delete orders");
    // Its removal shows that the link has looked for deleted offsets.
    run(source, "group delete gone");
    await_removed(target, "gone");
    assert_eq!(committed(target, "billing"), 2);
}

#[test]
fn an_auto_created_topic_gives_way_to_a_mirror_only_if_it_never_had_a_record() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(target, "link create old --topics .*");
    pair.await_equal();
    for topic in ["empty", "written"] {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(topic.into()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: true,
            ..Default::default()
        };
        target.connect().ask(&request);
        await_output(target, "topic list", topic);
    }
    feed(target, "produce written", "local\n");

    run(source, "topic create written empty --partitions 2");
    feed(source, "produce empty --partition 1", "mirrored\n");
    await_output(target, "consume empty --offset start --exit", "mirrored");
    await_output(target, "link describe old", "written already exists");
    assert_eq!(values(target, "written"), "local\n");
}

#[test]
fn a_write_to_the_source_is_reported_after_the_promoted_topic_is_deleted() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link promote old --all --apply --wait 120");
    run(target, "topic delete orders");
    feed(source, "produce orders", "late\n");
    await_output(target, "link describe old", "has since written 1 offset");
}
