//! Two copies of a single-broker cluster on one prefix. The copy is a snapshot of the running
//! broker's disk, which only the leases can tell from the original.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_bucket::OWNERSHIP_LEASE;
use ottla_bucket::memory::Faults;
use ottla_protocol::messages::admin::storage_action;
use tokio::time::{Instant, sleep};

use super::clients::{Client, EVICTED};
use super::model::{COMPACTED, TIERED};
use super::operator::{back_up, check_restore, operate, problems, request, take_over};
use super::world::{Outcome, Plan, World, broker_id, ms};
use crate::cluster::schedule::{Fault, Step};
use crate::sim_broker::DiskCopy;

const ORIGINAL: usize = 0;
const COPY: usize = 1;
/// The time until a cluster that has lost the prefix has noticed, and its requests have ended.
const FENCED_AFTER: Duration = OWNERSHIP_LEASE.saturating_add(ms(3_000));

async fn write_for(world: &World, time: Duration) {
    let (mut client, end) = (Client::new(world), Instant::now() + time);
    while Instant::now() < end {
        client.write(TIERED, "plain", &[900]).await;
        client
            .write(COMPACTED, &world.context.draw(20).to_string(), &[50])
            .await;
        sleep(ms(200 + world.context.draw(1_000))).await;
    }
}

/// Writes to both copies, and returns the one that still changes the store in the end, if any.
async fn compete(copies: [&World; 2]) -> Option<usize> {
    let (world, mut changes) = (copies[ORIGINAL], 0);
    for time in [FENCED_AFTER, ms(4_000)] {
        changes = world.plan.store.history(0).len();
        tokio::join!(
            write_for(copies[ORIGINAL], time),
            write_for(copies[COPY], time)
        );
    }
    let writers: BTreeSet<_> = world
        .plan
        .store
        .history(changes)
        .iter()
        .filter_map(|it| it.broker)
        .collect();
    world.check(
        writers.len() <= 1,
        "two-owners: both copies change the store",
    );
    let writer = [ORIGINAL, COPY]
        .into_iter()
        .find(|it| writers.contains(&broker_id(*it)));
    for loser in [ORIGINAL, COPY]
        .into_iter()
        .filter(|it| Some(*it) != writer)
    {
        let says_why = problems(copies[loser])
            .iter()
            .any(|it| it.contains("--take-over"));
        world.check(
            says_why,
            &format!("false-good-status: copy {loser} backs up nothing"),
        );
    }
    writer
}

async fn scenario(world: World) {
    let (brokers, store, context) = (&world.cluster().brokers, &world.plan.store, &world.context);
    let client = Client::new(&world);
    client.create(TIERED, 1, EVICTED).await;
    client
        .create(COMPACTED, 1, &[("cleanup.policy", "compact")])
        .await;
    world.cluster().begin();
    // Slow requests put more snapshots between the commit of a name and its PUT.
    store.set_faults(Faults {
        delay: ms(context.draw(4).pow(2) * 30),
        ..Faults::default()
    });
    write_for(&world, ms(4_000 + context.draw(8_000))).await;
    brokers[COPY].copy_disk_of(&brokers[ORIGINAL]);
    let copy = world.fork(COPY);

    // The copy starts at once, or as an old directory that has missed a lease.
    let is_old = context.one_in(3);
    write_for(
        &world,
        if is_old {
            FENCED_AFTER
        } else {
            ms(context.draw(4) * 1_000)
        },
    )
    .await;
    brokers[COPY].set_store(store.handle(broker_id(COPY)));
    brokers[COPY].at_restart(DiskCopy::Restore);
    let meanwhile = ms(context.draw(2) * 3_000);
    tokio::join!(context.next_step(), write_for(&world, meanwhile));
    let winner = compete([&world, &copy]).await;
    let has_written = store
        .history(0)
        .iter()
        .any(|it| it.broker == Some(broker_id(COPY)));
    world.check(
        !(is_old && has_written),
        "two-owners: an old directory has changed the store",
    );

    if context.one_in(2) {
        take_over(&copy).await;
        back_up(&copy).await;
        write_for(&copy, ms(3_000)).await;
        operate(&copy, request(storage_action::VERIFY)).await;
        take_over(&world).await;
    } else if winner != Some(ORIGINAL) {
        take_over(&world).await;
    }
    for side in [&world, &copy] {
        Client::new(side).check_complete("last-copy-deleted").await;
    }
    let has_returned = compete([&world, &copy]).await == Some(ORIGINAL);
    world.check(
        has_returned,
        "upload-stuck: the take-over has not returned the prefix",
    );
    back_up(&world).await;
    // This reads the store itself, and not the cache.
    let lost = operate(&copy, request(storage_action::VERIFY)).await;
    let has_lost = lost
        .iter()
        .any(|it| it.contains(&copy.partition(TIERED).expect("created").topic.to_string()));
    world.check(!has_lost, &format!("last-copy-deleted: {lost:?}"));
    world
        .model()
        .violations
        .append(&mut copy.model().violations);
}

pub fn run(seed: u64, flaw: Option<(Flaw, &'static str)>) -> Outcome {
    let start = Step::new(
        vec![(Duration::ZERO, Fault::PowerCycle(COPY))],
        ms(500),
        ms(500),
    );
    let plan = Plan {
        flaw,
        is_standalone: true,
        ..Plan::new(seed, vec![start.waits()])
    };
    check_restore(seed, plan.run(|it| Box::pin(scenario(it))))
}

#[test]
fn at_most_one_copy_keeps_writing_and_neither_loses_a_record() {
    own_process!(seeded);
    crate::seeds(2).for_each(|seed| run(seed, None).assert_clean(seed));
}
