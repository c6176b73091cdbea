//! An AMQP connection to a random broker.

use std::time::Duration;

use ottla_amqp::test_kit::{Client, Frame};
use ottla_net::Network;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::PORT;
use crate::cluster::sim_cluster::host;
use crate::links::world::{SOURCE, World};
use crate::switch::CLIENT_HOST;

/// The silence after which a client connects again.
const PATIENCE: Duration = Duration::from_secs(6);

pub struct Connection {
    pub client: Client,
    socket: ottla_net::Connection,
}

impl Connection {
    pub async fn open(world: &World, container: &str) -> Option<Self> {
        world.sleep(20..300).await;
        let (network, address) = (
            world.fleet.switch.port(CLIENT_HOST),
            format!("{}:{PORT}", host(world.pick(SOURCE))),
        );
        let socket = timeout(PATIENCE, network.connect(&address))
            .await
            .ok()?
            .ok()?;
        Some(Self {
            client: Client::new(container),
            socket,
        })
    }

    /// Returns `None` after any error or a long silence.
    pub async fn next(&mut self) -> Option<Frame> {
        self.socket
            .writer
            .write_all(&std::mem::take(&mut self.client.output))
            .await
            .ok()?;
        loop {
            match self.client.next_frame() {
                Some(Frame::Error(condition)) => {
                    tracing::info!(target: "ottla::schedule", condition);
                    return None;
                }
                Some(frame) => return Some(frame),
                None => {}
            }
            let mut bytes = vec![0; 4096];
            let count = timeout(PATIENCE, self.socket.reader.read(&mut bytes))
                .await
                .ok()?
                .ok()
                .filter(|it| *it > 0)?;
            self.client.receive(&bytes[..count]);
        }
    }
}
