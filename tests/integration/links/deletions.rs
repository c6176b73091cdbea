//! Records that the source deletes while the link is not connected.

use super::failover::await_empty;
use super::*;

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
    let mirrored = topics.map(|it| values(&pair.target, it));

    run(&pair.target, "link pause old");
    pair.source.kill();
    // The copy uses the same leader epochs again, so they do not show the rollback.
    for (topic, count, start) in [("level", 2, 2), ("beyond", 5, 5), ("within", 2, 1)] {
        feed(&restored, &format!("produce {topic}"), &"x\n".repeat(count));
        run(&restored, &format!("topic trim {topic} --before {start}"));
    }
    pair.point_at(&restored, "");
    run(&pair.target, "link resume old");
    eventually(
        "the mirrors have stopped",
        || attempt(&pair.target, "link describe old", "").1,
        |it| it.matches(" diverged ").count() == topics.len(),
    );
    assert_eq!(topics.map(|it| values(&pair.target, it)), mirrored);
}

#[test]
fn a_mirror_follows_the_retention_that_it_did_not_see() {
    let pair = Pair::start();
    let Pair { source, target, .. } = &pair;
    run(target, "link create old --topics .* --sync-configs false");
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
