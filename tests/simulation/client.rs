//! A small Kafka client on the broker's own codec, over the simulated network.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_net::Network;
use ottla_protocol::frame;
use ottla_protocol::frame::SIZE_BYTES;
use ottla_protocol::wire::Request;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Mutex;

use crate::history::Shared;
use crate::sim_broker::{BROKER, PORT};

/// The connection counts as lost if a reply takes longer than this.
const REPLY_TIME_MAX: Duration = Duration::from_secs(5);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// One connection.
pub struct Client {
    /// The mutex is never locked. It only makes the client `Sync`.
    stream: Mutex<Box<dyn Stream>>,
    history: Shared,
    name: String,
    next_correlation: i32,
    reply_time_max: Duration,
}

/// The connection was lost, or a response was unusable. The client must reconnect.
#[derive(Debug)]
pub struct Lost;

/// Backs off like a real client, because a broker that is down refuses immediately.
async fn back_off() -> Lost {
    tokio::time::sleep(Duration::from_millis(20)).await;
    Lost
}

impl Client {
    /// Connects to [`BROKER`], and retries until it succeeds.
    pub async fn connect(history: &Shared) -> Self {
        Self::connect_as(history, "simulation").await
    }

    /// Connects to [`BROKER`] with `name` as the client id, and retries until it succeeds.
    pub async fn connect_as(history: &Shared, name: &str) -> Self {
        loop {
            if let Ok(stream) = turmoil::net::TcpStream::connect((BROKER, PORT)).await {
                return Self::over(Box::new(stream), history, name, REPLY_TIME_MAX);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Connects to `host` like [`Self::connect_to`], with `name` as the client id.
    pub async fn connect_to_as(
        history: &Shared,
        host: &str,
        patience: Duration,
        name: &str,
    ) -> Result<Self, Lost> {
        let client = Self::connect_to(history, host, patience).await?;
        Ok(Self {
            name: name.to_owned(),
            ..client
        })
    }

    /// Connects to the broker on `host`. `patience` is the timeout for connecting and for each
    /// response.
    pub async fn connect_to(
        history: &Shared,
        host: &str,
        patience: Duration,
    ) -> Result<Self, Lost> {
        let stream =
            tokio::time::timeout(patience, turmoil::net::TcpStream::connect((host, PORT))).await;
        let Ok(Ok(stream)) = stream else {
            return Err(back_off().await);
        };
        Ok(Self::over(
            Box::new(stream),
            history,
            "simulation",
            patience,
        ))
    }

    /// Connects like [`Self::connect_to`], over another network than turmoil's.
    pub async fn connect_over(
        network: &dyn Network,
        history: &Shared,
        host: &str,
        patience: Duration,
    ) -> Result<Self, Lost> {
        let address = format!("{host}:{PORT}");
        let connection = tokio::time::timeout(patience, network.connect(&address)).await;
        let Ok(Ok(connection)) = connection else {
            return Err(back_off().await);
        };
        let stream = tokio::io::join(connection.reader, connection.writer);
        Ok(Self::over(
            Box::new(stream),
            history,
            "simulation",
            patience,
        ))
    }

    fn over(
        stream: Box<dyn Stream>,
        history: &Shared,
        name: &str,
        reply_time_max: Duration,
    ) -> Self {
        Self {
            stream: Mutex::new(stream),
            history: history.clone(),
            name: name.to_owned(),
            next_correlation: 0,
            reply_time_max,
        }
    }

    /// Sends a request and returns its correlation id.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<i32, Lost> {
        let id = self.next_correlation;
        self.next_correlation += 1;
        let slices = frame::encode_request(version, id, Some(&self.name), request)
            .expect("the version exists");
        for slice in slices {
            self.history.lock().wire(b">", &slice);
            self.stream
                .get_mut()
                .write_all(&slice)
                .await
                .map_err(|_| Lost)?;
        }
        Ok(id)
    }

    /// Receives the next reply, which must answer request `id`.
    pub async fn receive<R: Request>(
        &mut self,
        version: i16,
        id: i32,
    ) -> Result<R::Response, Lost> {
        let receive = async {
            let mut size = [0; SIZE_BYTES];
            self.stream
                .get_mut()
                .read_exact(&mut size)
                .await
                .map_err(|_| Lost)?;
            let size = frame::response_size(size).map_err(|_| Lost)?;
            let mut body = BytesMut::zeroed(size);
            self.stream
                .get_mut()
                .read_exact(&mut body)
                .await
                .map_err(|_| Lost)?;
            Ok::<Bytes, Lost>(body.freeze())
        };
        let body = tokio::time::timeout(self.reply_time_max, receive)
            .await
            .map_err(|_| Lost)??;
        self.history.lock().wire(b"<", &body);
        let (got, response) =
            frame::decode_response(body, version).expect("the broker's replies can be read");
        assert_eq!(got, id, "replies come in the order of their requests");
        Ok(response)
    }

    /// Sends a request and receives its reply.
    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Lost> {
        let id = self.send(version, request).await?;
        self.receive::<R>(version, id).await
    }
}
