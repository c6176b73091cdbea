//! Simulates AMQP producers, consumers and a transacted relay on three brokers that fail.
//!
//! The checks use only what the clients see: every accepted message is handled, message groups stay
//! in order, and the sends of a transaction arrive together or not at all.

mod clients;
mod connection;

use std::sync::Arc;
use std::time::Duration;

use clients::{COPIES, Run};
use futures::FutureExt;
use futures::future::join_all;
use ottla_amqp::Amqp;
use ottla_config::{Config, HostPort};
use ottla_net::Network;
use ottla_server::Context;

use crate::cluster::fleet::{self, FleetPlan};
use crate::links::TICK;
use crate::links::faults::Fault;
use crate::links::world::{SOURCE, TOPIC, World};

const PORT: u16 = 5672;

/// Opens a broker's AMQP port, if it has one.
pub async fn start(
    context: &Arc<Context>,
    network: &Arc<dyn Network>,
    config: &Config,
) -> Option<Amqp> {
    let listener = network
        .listen(&config.amqp.listen.as_ref()?.to_string())
        .await
        .expect("the port is free");
    let kafka = config.kafka.advertise.as_ref()?.to_string();
    Some(Amqp::start_on(
        context,
        listener,
        (Arc::clone(network), kafka),
        config,
    ))
}

#[derive(Clone, Copy, Debug)]
enum Trouble {
    One(Fault),
    PowerCutOfAll,
    RollingRestart,
}

async fn cause_troubles(world: &World) {
    let mut left = [Fault::Kill, Fault::PowerCut, Fault::Isolate]
        .map(Trouble::One)
        .to_vec();
    left.push(world.pick([Trouble::PowerCutOfAll, Trouble::RollingRestart]));
    while !left.is_empty() {
        world.sleep(500..4_000).await;
        let (trouble, victim) = (
            left.swap_remove(world.pick(0..left.len())),
            world.pick(SOURCE),
        );
        match trouble {
            Trouble::One(fault) => world.inject(fault, victim..victim + 1),
            Trouble::PowerCutOfAll => world.inject(Fault::PowerCut, SOURCE),
            Trouble::RollingRestart => {
                for broker in SOURCE {
                    world.fleet.stop(&[broker]).await;
                    world.heal().await;
                }
            }
        }
        world.sleep(100..9_000).await;
        world.heal().await;
    }
}

async fn script(world: &World) {
    world.create_topic(TOPIC, world.pick([1, 3, 5])).await;
    let run = Run::new(world);
    let mut clients = vec![run.relay().boxed_local()];
    for (number, copies) in COPIES.into_iter().enumerate() {
        clients.extend([
            run.produce(number).boxed_local(),
            run.consume(TOPIC).boxed_local(),
            run.consume(copies).boxed_local(),
        ]);
    }
    let judge = async {
        cause_troubles(world).await;
        run.finish().await;
    };
    tokio::select! {
        biased;
        () = judge => {}
        _ = join_all(clients) => unreachable!("the clients run forever"),
    }
}

#[test]
fn accepted_messages_are_delivered_and_groups_stay_in_order_under_faults() {
    own_process!(seeded);
    for seed in crate::seeds(2) {
        let mut tuning = crate::tuning::drawn(seed);
        tuning.rest_after = (tuning.rest_after * 20).clamp(TICK * 10, Duration::from_secs(2));
        let plan = FleetPlan {
            seed,
            brokers: SOURCE.end,
            tuning,
            tick: TICK,
            patience: Duration::from_secs(2),
            flaw: None,
        };
        fleet::play(plan, async move |fleet| {
            for broker in fleet.cluster.brokers.iter() {
                broker.adjust(|config| config.amqp.listen = Some(HostPort::new("0.0.0.0", PORT)));
            }
            Box::pin(script(&World::of_clusters(fleet, plan, SOURCE).await)).await;
        });
    }
}
