//! A scenario in which a mirror fails over, and its old source takes over again.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::join_all;
use ottla_admin_client::links::{Action, FailoverOptions, MirrorState};
use ottla_protocol::error_code::ErrorCode;
use ottla_state::links::FailoverPlan;

use super::checks::resume_group;
use super::client::{Client, Log};
use super::faults::Fault::{PowerCut, Separate};
use super::mirroring::{commit, repeat};
use super::producer::Producer;
use super::reversal;
use super::strikes::Step::{Decided, Demoting, GapBegun, Planned, TermRaised, Writable};
use super::world::{SOURCE, TARGET, TOPIC, World};

/// What happens to the source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outage {
    /// It loses power while the mirror lags and a transaction is open.
    Lost,
    /// As above, but it only loses the network to the target, and keeps taking writes.
    CutOff,
    /// It loses power while the mirror has everything.
    LostIdle,
}

pub async fn and_back(world: &World) {
    let outage = match world.seed % 3 {
        0 => Outage::Lost,
        1 => Outage::CutOff,
        _ => Outage::LostIdle,
    };
    world.create_topic(TOPIC, 2).await;
    let mut moving = Producer::start(world, &world.source, None).await;
    let mut forgotten = Producer::start(world, &world.source, None).await;
    let mut transactional = Producer::start(world, &world.source, Some("writer")).await;
    transactional.write_all().await;
    transactional.end(false).await;
    start_mirror(world, &mut moving).await;
    forgotten.is_stranded = true;
    if outage != Outage::LostIdle {
        fall_behind(world, &mut moving, &mut transactional).await;
    }

    world.inject(Separate, TARGET);
    let mut stored = source_positions(world).await;
    if outage == Outage::CutOff {
        let is_over = Cell::new(false);
        futures::join!(
            fail_over(world).map(|()| is_over.set(true)).boxed_local(),
            repeat(world, &is_over, 1_000, async || forgotten.write_all().await).boxed_local(),
        );
        stored.extend(source_positions(world).await);
    } else {
        world.inject(PowerCut, SOURCE);
        fail_over(world).await;
    }
    // Its sequence numbers may be ahead of the mirror.
    moving.move_to(&world.target);
    moving.write_all().await;
    let logs = check_failed_over(world, &stored).await;

    world.heal().await;
    let back = &world.reversed();
    commit(back).await;
    let write = async {
        // Its first write races with the demotion, and decides whether the topic diverges.
        if outage == Outage::LostIdle {
            back.pass(Demoting).await;
            world.sleep(0..200).await;
        }
        while try_write(world, &mut forgotten).await {
            world.sleep(0..300).await;
        }
    };
    let transact = async {
        if outage != Outage::LostIdle {
            transact_until_refused(world, &mut transactional).await;
        }
    };
    let writers = join_all([write.boxed_local(), transact.boxed_local()]);
    Box::pin(reversal::after_failover(back, &logs, writers.map(drop))).await;
    Box::pin(reversal::switch_back(back, &mut moving)).await;
}

/// Mirrors the topic until the target knows the group, which may still have its placeholder offsets.
async fn start_mirror(world: &World, producer: &mut Producer<'_>) {
    producer.write_all().await;
    commit(world).await;
    world.create_link().await;
    // This is more than a failover adds to the mirror's own term.
    world.raise_epoch(SOURCE, 1, 50_000).await;
    producer.write_all().await;
    let is_known = async || !Client::new(&world.target).committed().await.is_empty();
    world.until("offset-not-synced", is_known).await;
    if world.source.one_in(3) {
        world
            .until("offset-not-synced", async || world.is_group_synced().await)
            .await;
    }
    world.catch_up().await;
}

/// Cuts the mirror off in two stages, so that it may get a transaction's end in one partition only.
async fn fall_behind(
    world: &World,
    idempotent: &mut Producer<'_>,
    transactional: &mut Producer<'_>,
) {
    transactional.write_all().await;
    world.catch_up().await;
    (idempotent.is_stranded, transactional.is_stranded) = (true, true);
    let (leader, _) = world.leader(TARGET, world.pick(world.partitions())).await;
    world.inject(Separate, leader..leader + 1);
    idempotent.write_all().await;
    transactional.end(!world.source.one_in(3)).await;
    transactional.write_all().await;
    world.inject(Separate, TARGET);
    world.raise_epoch(SOURCE, 0, 3_000).await;
    // More records than the target gets later, so that it cannot pass them by chance.
    for _ in 0..3 {
        idempotent.write_all().await;
    }
}

/// The position of a consumer that keeps it outside the cluster.
struct Stored {
    partition: i32,
    offset: i64,
    leader_epoch: i32,
}

async fn source_positions(world: &World) -> Vec<Stored> {
    let (mut client, mut positions) = (Client::new(&world.source), Vec::new());
    for partition in world.partitions() {
        let offset = client.end(partition).await;
        // The group keeps this offset until the reversal.
        client.commit(partition, offset).await;
        positions.push(Stored {
            partition,
            offset,
            leader_epoch: client.leader_epoch(partition).await,
        });
    }
    positions
}

/// Writes to a random partition, and returns false if that is a mirror.
async fn try_write(world: &World, producer: &mut Producer<'_>) -> bool {
    let written = producer.write(world.pick(world.partitions())).await;
    assert!(
        matches!(written, Ok(()) | Err(ErrorCode::POLICY_VIOLATION)),
        "write-refused: {written:?}"
    );
    written.is_ok()
}

/// Ends the open transaction, and runs further ones. A demotion must wait for each.
async fn transact_until_refused(world: &World, producer: &mut Producer<'_>) {
    loop {
        world.sleep(0..2_000).await;
        producer.end(!world.source.one_in(3)).await;
        if !try_write(world, producer).await {
            return producer.end(false).await;
        }
    }
}

/// Fails over during faults, while a producer waits to write to the target.
async fn fail_over(world: &World) {
    let mut local = Producer::start(world, &world.target, None).await;
    let write_early = async {
        while !try_write(world, &mut local).await {
            world.sleep(50..200).await;
        }
        local.write_all().await;
    };
    let operate = async {
        let options = FailoverOptions {
            topics: vec![TOPIC.into()],
            ..Default::default()
        };
        world
            .request("failover-stuck: it is refused", Action::Failover(options))
            .await;
        world
            .wait_for("failover-stuck: it does not end", &[MirrorState::Promoted])
            .await;
    };
    join_all([
        operate.boxed_local(),
        world.strike(&[Decided, Planned]).boxed_local(),
        world
            .strike(&[TermRaised, GapBegun, Writable])
            .boxed_local(),
        write_early.boxed_local(),
    ])
    .await;
}

/// Checks the target's records and the consumers that move to it, and returns its partitions.
async fn check_failed_over(world: &World, stored: &[Stored]) -> Vec<Log> {
    let mut client = Client::new(&world.target);
    let status = world
        .wait_for("failover-stuck", &[MirrorState::Promoted])
        .await;
    assert_eq!(
        status.failover.len(),
        world.partitions().len(),
        "forced-abort-unreported: {status:?}"
    );
    let group = BTreeMap::from_iter(resume_group(&mut client).await);
    for plan in &status.failover {
        let partition = plan.partition;
        let synced = group
            .get(&partition)
            .expect("failover-skip: the group has no offset");
        check_resumed(world, plan, *synced).await;
        for it in stored.iter().filter(|it| it.partition == partition) {
            check_resumed(world, plan, it.offset).await;
            let is_above = async || client.leader_epoch(partition).await > it.leader_epoch;
            world
                .until(
                    "leader-epoch-regress: it is not above the source's",
                    is_above,
                )
                .await;
            client.validate(partition, it.offset, it.leader_epoch).await;
        }
        check_forced_aborts(world, plan, &client.read(partition).await);

        let model = &mut *world.model();
        let mirrored = (partition, 0)..(partition, plan.mirrored_end);
        model.acked.extend(model.stranded.range(mirrored.clone()));
        model.stranded.retain(|at, _| !mirrored.contains(at));
        model
            .gaps
            .insert(partition, plan.mirrored_end..plan.gap_end);
    }
    world.check_records(&world.target).await
}

/// Checks that a consumer that starts at `position` gets all records from after the failover.
async fn check_resumed(world: &World, plan: &FailoverPlan, position: i64) {
    let (mut client, partition) = (Client::new(&world.target), plan.partition);
    let end = client.end(partition).await;
    let log = client.read_range(partition, position..end).await;
    let new = (partition, plan.mirrored_end)..(partition + 1, 0);
    for (at, value) in world.model().acked.range(new) {
        let found = log.get(&at.1).and_then(|it| it.0.value);
        assert_eq!(
            found,
            Some(*value),
            "failover-skip: from {position} over {at:?}"
        );
    }
}

/// Compares the report with the transactions that have no marker among the mirrored offsets.
fn check_forced_aborts(world: &World, plan: &FailoverPlan, log: &Log) {
    let mut open = BTreeMap::new();
    for (offset, (entry, _)) in log.range(..plan.mirrored_end) {
        match (entry.transaction, entry.value) {
            (Some(id), Some(value)) => open
                .entry(id)
                .or_insert((*offset, Vec::new()))
                .1
                .push(value),
            (Some(id), None) => drop(open.remove(&id)),
            (None, _) => {}
        }
    }
    assert_eq!(
        BTreeMap::from_iter(
            plan.aborted
                .iter()
                .map(|it| (it.producer_id, it.first_offset))
        ),
        BTreeMap::from_iter(open.iter().map(|(id, it)| (*id, it.0))),
        "forced-abort-unreported: {plan:?}"
    );
    println!("partition {}: forced aborts {open:?}", plan.partition);
    world
        .model()
        .force_aborted
        .extend(open.into_values().flat_map(|it| it.1));
}
