//! Carries the Kafka protocol over the inter-broker port, for a broker's own requests (decision 47).

use std::io;
use std::sync::Arc;

use ottla_net::{BoxFuture, Connection, Listener, Network};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The first byte differs from those of HTTP/2 and of append streams.
const PREFACE: &[u8; 8] = b"KAFKA-T1";

/// A network whose connections lead through the inter-broker port to the Kafka handlers.
pub struct Tunnel(pub Arc<dyn Network>);

impl Network for Tunnel {
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.bind(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let mut connection = self.0.connect(address).await?;
            connection.writer.write_all(PREFACE).await?;
            Ok(connection)
        })
    }
}

/// Returns whether a connection is a tunnel. Any other connection replays the byte that this has read.
pub(crate) async fn accept(mut connection: Connection) -> io::Result<(Connection, bool)> {
    let mut first = [0; PREFACE.len()];
    let read = connection.reader.read(&mut first[..1]).await?;
    if first[0] != PREFACE[0] {
        let first = io::Cursor::new(first).take(read as u64);
        connection.reader = Box::new(first.chain(connection.reader));
        return Ok((connection, false));
    }
    connection.reader.read_exact(&mut first[1..]).await?;
    match first == *PREFACE {
        true => Ok((connection, true)),
        false => Err(io::ErrorKind::InvalidData.into()),
    }
}
