//! Records that the source deletes while the link is not connected.

use ottla_protocol::messages::InitProducerIdResponse;

use super::failover::await_empty;
use super::*;
use crate::support::coordinator::await_coordinators;
use crate::support::transactional::{Identity, V2};

#[test]
fn a_source_that_is_rolled_back_rewritten_and_trimmed_takes_no_record_from_the_mirror() {
    let mut pair = Pair::start();
    let topics = ["level", "beyond", "within"];
    for topic in topics {
        run(
            &pair.source,
            &format!("topic create {topic} --partitions 1"),
        );
    }
    let restored = pair.copy_source();
    for topic in topics {
        feed(&pair.source, &format!("produce {topic}"), "a\nb\n");
    }
    run(&pair.target, "link create old --topics .*");
    pair.await_equal();

    run(&pair.target, "link pause old");
    pair.source.kill();
    // The copy uses the same leader epochs again, so they do not show the rollback.
    for (topic, count, start) in [("level", 2, 2), ("beyond", 5, 5), ("within", 2, 1)] {
        feed(&restored, &format!("produce {topic}"), &"x\n".repeat(count));
        run(&restored, &format!("topic trim {topic} --before {start}"));
    }
    pair.point_at(&restored, "");
    run(&pair.target, "link resume old");
    await_output(&pair.target, "link describe old", " diverged ");
    await_output(&pair.target, "link describe old", "hold 7 offsets");
    feed(&restored, "produce level", "y\n");
    await_output(&pair.target, "consume level --offset start --exit", "y");

    pair.target.kill_and_restart();
    let expected = ["a\nb\ny\n", "a\nb\n", "a\nb\n"];
    assert_eq!(topics.map(|it| values(&pair.target, it)), expected);
}

/// The source purges `orders` while the link is paused, and then gets the record d.
fn pair_with_a_hold() -> Pair {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link pause old");
    run(source, "topic trim orders --before end");
    feed(source, "produce orders", "d\n");
    run(target, "link resume old");
    await_output(target, "consume orders --offset start --exit", "d\n");
    pair
}

#[test]
fn a_hold_lasts_until_the_operator_releases_it() {
    let mut pair = pair_with_a_hold();
    pair.target.kill_and_restart();
    let Pair { source, target, .. } = &pair;
    await_output(target, "link describe old", "hold 3 offsets");
    assert_fails(target, "link promote old --all", 1, "--accept-incomplete");
    assert_fails(target, "link release old --all", 0, "delete 3 offsets");
    assert_eq!(values(target, "orders"), "a\nb\nc\nd\n");

    run(target, "link release old --all --apply");
    assert_eq!(values(target, "orders"), "d\n");
    run(source, "topic trim orders --before end");
    await_empty(target, "orders");
    run(target, "link promote old --all --apply --wait 120");
}

#[test]
fn a_held_record_of_an_unfinished_transaction_is_not_read_as_committed() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    let (mut client, mut producer) = (source.connect(), Identity::new("unfinished"));
    await_coordinators(&mut client, &producer.find_coordinator());
    let has_id = |it: &InitProducerIdResponse| it.error_code == ErrorCode::NONE;
    let given = eventually("a producer id", || client.ask(&producer.init()), has_id);
    (producer.id, producer.epoch) = (given.producer_id, given.producer_epoch);
    client.ask_in(V2.produce, &producer.produce("orders", 0, "x"));
    run(target, "link create old --topics .*");
    let read = "consume orders --offset start --exit";
    await_output(target, read, "x\n");

    run(target, "link pause old");
    eventually("the abort", || client.ask(&producer.init()), has_id);
    feed(source, "produce orders", "missed\n");
    run(source, "topic trim orders --before end");
    feed(source, "produce orders", "d\n");
    run(target, "link resume old");
    await_output(target, &format!("{read} --read-committed"), "d\n");
    assert_eq!(
        run(target, &format!("{read} --read-committed")),
        "a\nb\nc\nd\n"
    );
}

#[test]
fn held_records_are_not_compacted() {
    let pair = pair_with_a_hold();
    let Pair { source, target, .. } = &pair;
    run(
        source,
        "topic alter orders --set cleanup.policy=compact,delete",
    );
    // A restarted link syncs at once.
    run(target, "link pause old");
    run(target, "link resume old");
    await_output(target, "topic describe orders", "compact,delete");
    run(target, "topic compact orders --no-wait");
    await_output(target, "topic describe orders", "mirror's hold");
}

#[test]
fn a_promotion_keeps_the_held_records() {
    let pair = pair_with_a_hold();
    let promote = "link promote old --all --accept-incomplete --apply --wait 120";
    run(&pair.target, promote);
    feed(&pair.target, "produce orders", "e\n");
    assert_eq!(values(&pair.target, "orders"), "a\nb\nc\nd\ne\n");
}

#[test]
fn a_mirror_follows_the_retention_that_it_did_not_see() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(target, "link create old --topics .*");
    pair.await_equal();
    run(target, "link pause old");
    run(source, "topic alter orders --set retention.ms=1000");
    run(source, "topic trim orders --before end");
    run(target, "link resume old");
    await_empty(target, "orders");
}

#[test]
fn a_partition_that_is_added_and_trimmed_during_a_pause_reports_missed_offsets() {
    let mut pair = Pair::start();
    run(&pair.source, "topic trim orders --before 1");
    run(&pair.target, "link create old --topics .*");
    pair.await_equal();
    run(&pair.target, "link pause old");
    pair.target.kill_and_restart();

    let Pair { source, target, .. } = &pair;
    run(source, "topic add-partitions orders --add 1");
    feed(source, "produce orders --partition 1", "d\ne\n");
    run(source, "topic trim orders --partitions 1 --before end");
    run(target, "link resume old");
    pair.await_equal();
    await_output(
        target,
        "link describe old",
        "partition 1: the source deleted 2 offsets",
    );
}
