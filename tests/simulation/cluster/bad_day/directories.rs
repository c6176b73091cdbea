//! Starts brokers with an empty data directory, an older copy of their own, or a copy of another's.

use std::time::Duration;

use ottla_base::ids::BrokerId;
use ottla_raft::Node;
use tokio::time::{sleep, timeout};

use super::operator::{broker_id, write};
use crate::cluster::clients::ClientContext;
use crate::cluster::degraded::in_turn;
use crate::cluster::degraded::setup::{EVENTUALLY, Setup, report};
use crate::cluster::fleet::{Fleet, Load, until};
use crate::cluster::sim_cluster::host;
use crate::draw;

/// A copy that is this much older than the writes to its original is noticed.
pub const SNAPSHOT_AGE_MIN: Duration = Duration::from_millis(1_800);
/// How long a partition that must wait is tried.
const WAITS_FOR: Duration = Duration::from_secs(4);
pub const LOAD_PAUSE: Duration = Duration::from_millis(150);
const REMEDY: Option<&str> = Some("ottla cluster accept-loss");

async fn check_waits(setup: &mut Setup, topic: &ClientContext, id: &str) -> Result<(), String> {
    if write(topic, WAITS_FOR).await.is_ok() {
        return Err(format!(
            "{id}: {} accepts writes without its records",
            topic.topic
        ));
    }
    setup.await_status(REMEDY).await
}

/// The operator cannot know when all brokers have registered, and repeats the command as the status says.
async fn accept_all_losses(setup: &mut Setup) -> Result<(), String> {
    for _ in 0..10 {
        setup.accept_loss().await;
        sleep(Duration::from_secs(2)).await;
        if setup.problems().await.is_empty() {
            break;
        }
    }
    setup.await_status(None).await
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// The volume returns, after the empty directory has got a single replica of its own.
    Returns,
    /// The volume returns at any moment of the empty directory's start.
    ReturnsEarly,
    DeclaredLost,
}

pub async fn miss_volume(mut setup: Setup, seed: u64) -> Result<(), String> {
    let ending = in_turn(
        seed,
        &[Ending::Returns, Ending::ReturnsEarly, Ending::DeclaredLost],
    );
    let (fleet, victim) = (setup.fleet.clone(), setup.victim);
    let (machine, count) = (setup.machine(victim), fleet.cluster.size());
    let single = setup.create_topic("single", &[[victim]], &[]).await?;
    write(&single, EVENTUALLY).await?;
    let load = Load::start(&setup.data, 0..2, LOAD_PAUSE, &mut setup.turn);
    load.progress().await;

    setup.take_down(victim).await;
    let volume = machine.disk();
    machine.wipe();
    fleet.start(victim);
    let mut interim = None;
    if ending == Ending::ReturnsEarly {
        setup.wait_up_to(8_000).await;
    } else {
        fleet.start_brokers(count).await;
        check_waits(&mut setup, &single, "only-copy-replaced").await?;
        load.progress().await;
    }
    if ending == Ending::Returns {
        let topic = setup.create_topic("interim", &[[victim]], &[]).await?;
        write(&topic, EVENTUALLY).await?;
        interim = Some(topic);
    } else if ending == Ending::DeclaredLost {
        fleet.forget(single.topic);
        accept_all_losses(&mut setup).await?;
        write(&single, EVENTUALLY).await?;
    }

    setup.take_down(victim).await;
    let replacement = machine.mount(volume);
    report("the volume is back");
    fleet.start(victim);
    if ending == Ending::DeclaredLost {
        let is_refused = || !machine.start_errors().is_empty();
        until(
            "the directory that was declared lost is refused",
            is_refused,
        )
        .await;
        machine.take_start_errors();
        setup.take_down(victim).await;
        machine.mount(replacement);
    }
    fleet.start_brokers(count).await;
    write(&single, EVENTUALLY).await?;
    if let Some(interim) = interim {
        check_waits(&mut setup, &interim, "only-copy-replaced").await?;
        fleet.forget(interim.topic);
        accept_all_losses(&mut setup).await?;
    }
    load.finish().await;
    setup.await_status(None).await
}

/// Moves partitions with one, two and three replicas to the victim alone, which runs without its
/// volume. With odd seeds, the moves begin while it is down.
pub async fn move_to_interim_directory(mut setup: Setup, seed: u64) -> Result<(), String> {
    let (fleet, all @ [victim, source, _]) = (setup.fleet.clone(), setup.replicas);
    let single = setup.create_topic("single", &[[victim]], &[]).await?;
    let moving = [
        setup.create_topic("one", &[[source]], &[]).await?,
        setup.create_topic("two", &[[victim, source]], &[]).await?,
        setup.create_topic("three", &[all], &[]).await?,
    ];
    let write_all = async || {
        for topic in &moving {
            write(topic, EVENTUALLY).await?;
        }
        Ok::<_, String>(())
    };
    let begin_moves = async |mut turn| {
        for topic in &moving {
            let target = Some(vec![broker_id(victim)]);
            topic.reassign(0, target, &mut turn).await;
        }
    };
    write(&single, EVENTUALLY).await?;
    write_all().await?;

    setup.take_down(victim).await;
    if seed % 2 == 1 {
        // A leader that still takes the victim for alive would make it the only voter.
        sleep(WAITS_FOR).await;
        begin_moves(setup.turn).await;
    }
    let machine = setup.machine(victim);
    let volume = machine.disk();
    machine.wipe();
    fleet.start_brokers(3).await;
    setup.await_status(REMEDY).await?;
    begin_moves(setup.turn).await;
    sleep(WAITS_FOR).await;
    write_all().await?;
    let three = setup.first_partition("three").await;
    let is_rebuilt = || {
        let replica = fleet.running(victim).and_then(|it| it.replicas.get(three));
        replica.is_some_and(|it| {
            matches!(&it.group().members().voters[..], [voters]
                if voters.len() == 3 && voters.contains(&it.group().me()))
        })
    };
    until("the paused partition has three voters again", is_rebuilt).await;

    setup.take_down(victim).await;
    machine.mount(volume);
    fleet.start_brokers(3).await;
    let (_, running) = fleet.controller_leader().await;
    let have_moved = || (running.controller).read(|it| it.pending_reassignments().next().is_none());
    until("the moves are complete", have_moved).await;
    write_all().await?;
    setup.await_status(None).await
}

/// Reverts the victim. With odd seeds, it is the only running broker that should have the last records.
pub async fn revert_one(mut setup: Setup, seed: u64) -> Result<(), String> {
    let (fleet, [victim, stale, current]) = (setup.fleet.clone(), setup.replicas);
    let machine = setup.machine(victim);
    let load = Load::start(&setup.data, 0..2, LOAD_PAUSE, &mut setup.turn);
    setup.wait_up_to(1_000).await;
    if draw(&mut setup.turn, 3) == 0 {
        setup.take_down(victim).await;
    }
    let snapshot = machine.snapshot_of(&machine);
    fleet.start_brokers(3).await;
    sleep(SNAPSHOT_AGE_MIN).await;

    if seed % 2 == 1 {
        fleet.switch.unplug(stale);
        load.progress().await;
        fleet.kill(current);
    }
    setup.take_down(victim).await;
    machine.mount(snapshot);
    fleet.switch.heal();
    report(&format!("{} is reverted", host(victim)));
    setup.wait_up_to(1_500).await;
    fleet.start(victim);
    if seed % 2 == 1 && write(&setup.data, WAITS_FOR * 3).await.is_ok() {
        return Err("reverted-votes: a stale and a reverted replica accept writes".to_owned());
    }

    fleet.start_brokers(3).await;
    load.progress().await;
    load.finish().await;
    setup.await_status(None).await
}

/// Cuts the victim off, and gives its peers evidence of a revert, as if it had resumed from a memory
/// snapshot. Its process and its leaderships continue. With odd seeds, it leads the controller and
/// proposes a change.
pub async fn resume_from_memory(mut setup: Setup, seed: u64) -> Result<(), String> {
    let (fleet, proposes) = (setup.fleet.clone(), seed % 2 == 1);
    let victim = match proposes {
        true => fleet.controller_leader().await.0,
        false => setup.victim,
    };
    let peers = [1, 2].map(|nth| (victim + nth) % 3);
    let load = Load::start(&setup.data, 0..2, LOAD_PAUSE, &mut setup.turn);
    load.progress().await;
    let node_of = |broker| fleet.running(broker).expect("it runs").node.clone();
    let (resumed, id) = (node_of(victim), BrokerId(broker_id(victim)));
    let mut later = resumed
        .witness()
        .expect("it is set")
        .read(|it| it.own.clone());
    later.version.count += 1_000;

    let controller = fleet.running(victim).expect("it runs").controller.clone();
    let old_term = controller.log().state().last.map(|it| it.term);
    fleet.switch.unplug(victim);
    if proposes {
        let change = controller.change(|it| it.decide_producer_ids().map(|it| (vec![it.0], ())));
        assert!(timeout(LOAD_PAUSE, change).await.is_err(), "it is cut off");
    }
    setup.wait_up_to(600).await;
    for peer in peers {
        let node = node_of(peer);
        let witness = node.witness().expect("it is set");
        assert_eq!(witness.change(|it| it.observe(id, &later)), Ok(true));
        node.peers().link(id).expect("it is a peer").break_off();
        let back = resumed.peers().link(BrokerId(broker_id(peer)));
        back.expect("it is a peer").break_off();
    }
    fleet.switch.heal();

    let has_new_epoch = |node: &Node| {
        let witness = node.witness().expect("it is set");
        witness.read(|it| !it.is_reverted() && it.own.version.epoch > later.version.epoch)
    };
    // In a later term, it may lead again.
    let is_old = || controller.log().state().last.map(|it| it.term) == old_term;
    let suspect = || controller.group().suspect_tail().filter(|_| is_old());
    until("the directory has a new epoch, or must restart", || {
        has_new_epoch(&resumed) || suspect().is_some()
    })
    .await;
    assert!(!proposes || suspect().is_some());
    if let Some(first) = suspect() {
        sleep(WAITS_FOR).await;
        if suspect() != Some(first) {
            return Err("reverted-ids: the controller's replica builds on its proposal".into());
        }
        fleet.stop(&[victim]).await;
        assert_eq!(controller.log().id_at(first), None);
        drop((controller, resumed));
        fleet.start_brokers(3).await;
        assert!(has_new_epoch(&node_of(victim)));
    }
    load.progress().await;
    load.finish().await;
    setup.await_status(None).await
}

/// Reverts the victim, which has a single replica, and then puts its newer directory back.
pub async fn undo_revert(mut setup: Setup) -> Result<(), String> {
    let (fleet, victim) = (setup.fleet.clone(), setup.victim);
    let machine = setup.machine(victim);
    let single = setup.create_topic("single", &[[victim]], &[]).await?;
    let snapshot = machine.snapshot_of(&machine);
    let load = Load::start(&setup.data, 0..2, LOAD_PAUSE, &mut setup.turn);
    write(&single, EVENTUALLY).await?;
    sleep(SNAPSHOT_AGE_MIN).await;

    setup.take_down(victim).await;
    let newer = machine.mount(snapshot);
    fleet.start_brokers(3).await;
    check_waits(&mut setup, &single, "only-copy-replaced").await?;

    setup.take_down(victim).await;
    machine.mount(newer);
    fleet.start_brokers(3).await;
    write(&single, EVENTUALLY).await?;
    load.finish().await;
    setup.await_status(None).await
}

/// Reverts the first broker to when it was the controller's only voter.
pub async fn revert_founder(fleet: Fleet, seed: u64) -> Result<(), String> {
    let machine = fleet.cluster.brokers[0].clone();
    (0..3).for_each(|broker| fleet.start(broker));
    until("the cluster is founded", || machine.running().is_some()).await;
    let snapshot = machine.snapshot_of(&machine);
    let mut setup = Box::pin(Setup::new(fleet.clone(), seed, &[])).await?;
    let load = Load::start(&setup.data, 0..2, LOAD_PAUSE, &mut setup.turn);
    sleep(SNAPSHOT_AGE_MIN).await;

    setup.take_down(0).await;
    machine.mount(snapshot);
    fleet.start_brokers(3).await;
    let running = machine.running().expect("it has started");
    if running.controller.topic_id(setup.data.topic).is_none() {
        return Err("reverted-votes: the broker leads with its old metadata".to_owned());
    }
    load.finish().await;
    setup.await_status(None).await
}

/// Reverts two brokers, or with odd seeds all three, to different moments.
pub async fn revert_most(mut setup: Setup, seed: u64) -> Result<(), String> {
    let (fleet, mut order) = (setup.fleet.clone(), setup.replicas);
    let load = Load::start(&setup.data, 0..2, LOAD_PAUSE, &mut setup.turn);
    let mut snapshots = Vec::new();
    for &broker in &order[..in_turn(seed, &[2, 3])] {
        let machine = setup.machine(broker);
        snapshots.push((machine.snapshot_of(&machine), machine));
        sleep(SNAPSHOT_AGE_MIN).await;
    }
    load.finish().await;
    fleet.converge().await;
    if snapshots.len() == 3 {
        fleet.forget(setup.data.topic);
    }

    let stopped = if draw(&mut setup.turn, 2) == 0 {
        3
    } else {
        snapshots.len()
    };
    for broker in &order[..stopped] {
        setup.take_down(*broker).await;
    }
    for (snapshot, machine) in snapshots {
        machine.mount(snapshot);
    }
    order.rotate_left(usize::try_from(draw(&mut setup.turn, 3)).expect("small"));
    for broker in order {
        fleet.start(broker);
        setup.wait_up_to(2_000).await;
    }
    fleet.start_brokers(3).await;

    let data = setup.data.clone();
    check_waits(&mut setup, &data, "reverted-votes").await?;
    accept_all_losses(&mut setup).await?;
    write(&data, EVENTUALLY).await
}

/// Starts another machine with the victim's id, and with even seeds with a copy of its disk.
pub async fn duplicate(mut setup: Setup, seed: u64) -> Result<(), String> {
    let (fleet, victim) = (setup.fleet.clone(), setup.victim);
    let spare = fleet.cluster.size();
    let twin = setup.machine(spare);
    twin.adjust(move |config| config.broker.id = BrokerId(broker_id(victim)));
    let single = setup.create_topic("single", &[[victim]], &[]).await?;
    write(&single, EVENTUALLY).await?;
    let load = Load::start(&setup.data, 0..2, LOAD_PAUSE, &mut setup.turn);
    if seed.is_multiple_of(2) {
        twin.mount(twin.snapshot_of(&setup.machine(victim)));
    }
    setup.wait_up_to(3_000).await;

    fleet.start(spare);
    for _ in 0..12 {
        sleep(Duration::from_secs(1)).await;
        if twin.running().is_some() {
            return Err(format!("duplicate-broker: a second {} runs", host(victim)));
        }
        let written = write(&single, WAITS_FOR).await;
        written.map_err(|why| format!("duplicate-broker: {why}"))?;
    }
    setup.take_down(spare).await;
    twin.take_start_errors();
    load.finish().await;
    setup.await_status(None).await
}
