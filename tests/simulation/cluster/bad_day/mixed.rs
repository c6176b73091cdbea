//! Mixes the faults of a bad day with crashes, hung disks and bad links, and checks what the status and
//! `can-stop` promise meanwhile.

use tokio::time::sleep;

use super::clocks::JUMP_MS;
use super::directories::{LOAD_PAUSE, SNAPSHOT_AGE_MIN};
use super::full_disks::leave_free;
use super::operator::DETECTION_TIME;
use crate::cluster::degraded::faults::{BAD_LINKS, Fault, HUNG_DISKS, heal};
use crate::cluster::degraded::setup::{Setup, pick, report};
use crate::cluster::fleet::Load;
use crate::cluster::sim_cluster::host;
use crate::draw;

const ROUNDS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Mishap {
    Down,
    Restart,
    Degraded(Fault),
    FullDisk,
    Clock(i64),
    EmptyDirectory,
    OlderCopy,
}

/// Draws a mishap. Only the first of a round may lose a directory, or records would be lost.
fn draw_mishap(turn: &mut u64, is_first: bool) -> Mishap {
    match draw(turn, if is_first { 11 } else { 7 }) {
        0 => Mishap::Down,
        1 => Mishap::Restart,
        2 => Mishap::Degraded(pick(turn, &HUNG_DISKS)),
        3 => Mishap::Degraded(pick(turn, &BAD_LINKS)),
        4 | 5 => Mishap::FullDisk,
        6 => Mishap::Clock(pick(turn, &[JUMP_MS, -JUMP_MS])),
        7 | 8 => Mishap::EmptyDirectory,
        _ => Mishap::OlderCopy,
    }
}

async fn cause(setup: &mut Setup, mishap: Mishap, broker: usize) {
    report(&format!("{mishap:?} on {}", host(broker)));
    let (fleet, machine) = (setup.fleet.clone(), setup.machine(broker));
    match mishap {
        Mishap::Degraded(fault) => return fault.inject(&fleet, &[broker]).await,
        Mishap::FullDisk => return leave_free(&machine, 0),
        Mishap::Clock(offset_ms) => return machine.set_clock(offset_ms),
        Mishap::Down => return setup.take_down(broker).await,
        Mishap::Restart => setup.take_down(broker).await,
        Mishap::EmptyDirectory => {
            setup.take_down(broker).await;
            machine.wipe();
        }
        Mishap::OlderCopy => {
            let snapshot = machine.snapshot_of(&machine);
            sleep(SNAPSHOT_AGE_MIN).await;
            setup.take_down(broker).await;
            machine.mount(snapshot);
        }
    }
    fleet.start(broker);
}

pub async fn mix(mut setup: Setup) -> Result<(), String> {
    let (fleet, count) = (setup.fleet.clone(), setup.fleet.cluster.size());
    for _ in 0..ROUNDS {
        let is_busy = draw(&mut setup.turn, 3) > 0;
        let load = is_busy.then(|| Load::start(&setup.data, 0..2, LOAD_PAUSE, &mut setup.turn));
        let mut victims = setup.replicas;
        victims.rotate_left(usize::try_from(draw(&mut setup.turn, 3)).expect("small"));
        for (nth, broker) in victims[..pick(&mut setup.turn, &[1, 2, 2])]
            .iter()
            .enumerate()
        {
            let mishap = draw_mishap(&mut setup.turn, nth == 0);
            cause(&mut setup, mishap, *broker).await;
            setup.wait_up_to(6_000).await;
        }
        sleep(DETECTION_TIME).await;
        let asked = pick(&mut setup.turn, &victims);
        setup.check_promises(asked).await?;

        report("all faults end");
        heal(&fleet);
        for machine in fleet.cluster.brokers.iter() {
            machine.disk().set_capacity(None);
            machine.set_clock(0);
        }
        fleet.start_brokers(count).await;
        if let Some(load) = load {
            load.finish().await;
        }
        setup.await_status(None).await?;
        fleet.converge().await;
    }
    Ok(())
}
