//! A multiplexed connection to one broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_base::sync::Mutex;
use ottla_client::{ClientError, Connection, Versions, take_frame};
use ottla_net::{Reader, Writer};
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame;
use ottla_protocol::messages::OttlaMultiplexRequest;
use ottla_protocol::wire::{Request, Wire};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use crate::access::KAFKA_TIMEOUT;
use crate::service::Service;

/// The client id that quotas and logs see.
const CLIENT_ID: &str = "ottla-amqp";
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The number of pings without any response after which the broker counts as hung. Counting them
/// keeps a pause of this process from ending the connection.
const MISSED_PINGS_MAX: u32 = 3;
const READ_BYTES: usize = 16 << 10;

#[derive(Default)]
struct State {
    next_id: i32,
    unsent: Vec<Bytes>,
    pending: BTreeMap<i32, oneshot::Sender<Bytes>>,
    missed_pings: u32,
    throttled_until: Option<Instant>,
    /// Whether the connection ends once its requests are answered.
    is_retiring: bool,
    /// Whether the broker has been told so.
    keeps_locks: bool,
    is_closed: bool,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    has_unsent: Notify,
}

pub(crate) struct Channel {
    shared: Arc<Shared>,
    address: String,
    versions: Versions,
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.shared.state.lock().is_retiring = true;
    }
}

impl Channel {
    pub(super) async fn open(
        service: &Service,
        mut connection: Connection,
    ) -> Result<Arc<Self>, ClientError> {
        connection
            .call(&OttlaMultiplexRequest::default(), KAFKA_TIMEOUT)
            .await?;
        let address = connection.broker().to_owned();
        let (reader, writer, versions, retire_at) = connection.into_io();
        let shared = Arc::<Shared>::default();
        service.spawn(Arc::clone(&shared).run(reader, writer, retire_at));
        Ok(Arc::new(Self {
            shared,
            address,
            versions,
        }))
    }

    pub(super) fn is_usable(&self) -> bool {
        let state = self.shared.state.lock();
        !state.is_closed && !state.is_retiring
    }

    pub(crate) async fn call<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let response = self.call_until(request, std::future::pending()).await?;
        Ok(response.expect("the request is never canceled"))
    }

    /// Makes the broker respond at once when `canceled` is ready. Returns `None` if that was before
    /// the request was sent.
    pub(crate) async fn call_until<R: Request>(
        &self,
        request: &R,
        canceled: impl Future<Output = ()>,
    ) -> Result<Option<R::Response>, ClientError> {
        let (api, broker, mut canceled) =
            (R::API, || self.address.clone(), std::pin::pin!(canceled));
        // The broker would not read the requests behind this one either.
        while let Some(until) = self
            .shared
            .throttled_until()
            .filter(|_| api.carries_records())
        {
            tokio::select! {
                biased;
                () = &mut canceled => return Ok(None),
                () = Box::pin(sleep_until(until)) => {}
            }
        }
        let version = self
            .versions
            .common(api)
            .ok_or_else(|| ClientError::Version {
                broker: broker(),
                api,
                theirs: self.versions.of(api),
            })?;
        let (id, mut response) =
            self.shared
                .send(version, request)
                .map_err(|source| ClientError::Encode {
                    broker: broker(),
                    source,
                })?;
        let frame = tokio::select! {
            biased;
            frame = &mut response => frame,
            () = canceled => {
                self.shared.control(vec![id], false);
                response.await
            }
        };
        let frame = frame.map_err(|_| ClientError::Closed {
            broker: broker(),
            api,
        })?;
        let decoded = frame::decode_response::<R::Response>(frame, version);
        let (_, response) = decoded.map_err(|source| ClientError::Malformed {
            broker: broker(),
            source,
        })?;
        if let Ok(ms @ 1..) = u64::try_from(response.throttle_ms()) {
            let until = &mut self.shared.state.lock().throttled_until;
            *until = (*until).max(Some(Instant::now() + Duration::from_millis(ms)));
        }
        Ok(Some(response))
    }
}

impl Shared {
    fn throttled_until(&self) -> Option<Instant> {
        self.state
            .lock()
            .throttled_until
            .filter(|it| *it > Instant::now())
    }

    fn send<R: Request>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<(i32, oneshot::Receiver<Bytes>), ottla_protocol::primitive::EncodeError> {
        let id = {
            let mut state = self.state.lock();
            state.next_id = state.next_id.wrapping_add(1);
            state.next_id
        };
        let chunks = frame::encode_request(version, id, Some(CLIENT_ID), request)?;
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if !state.is_closed {
            state.unsent.extend(chunks);
            // Nothing waits for the response to a control request.
            state
                .pending
                .extend((R::API != ApiKey::OttlaMultiplex).then_some((id, sender)));
        }
        drop(state);
        self.has_unsent.notify_one();
        Ok((id, receiver))
    }

    fn control(&self, canceled: Vec<i32>, keeps_locks: bool) {
        drop(self.send(
            0,
            &OttlaMultiplexRequest {
                canceled,
                keeps_locks,
            },
        ));
    }

    async fn run(self: Arc<Self>, reader: Reader, writer: Writer, retire_at: Option<Instant>) {
        tokio::select! {
            biased;
            _ = self.read(reader) => {}
            _ = self.write(writer) => {}
            () = self.ping(retire_at) => {}
        }
        let mut state = self.state.lock();
        state.is_closed = true;
        let unanswered = (
            std::mem::take(&mut state.pending),
            std::mem::take(&mut state.unsent),
        );
        drop(state);
        drop(unanswered);
    }

    async fn read(&self, mut reader: Reader) -> Option<()> {
        let mut buffer = BytesMut::new();
        loop {
            match take_frame(&mut buffer).ok()? {
                Ok(frame) => {
                    let id = i32::from_be_bytes(*frame.first_chunk()?);
                    let caller = self.state.lock().pending.remove(&id);
                    caller
                        .into_iter()
                        .for_each(|it| drop(it.send(frame.clone())));
                }
                Err(missing) => {
                    buffer.reserve(missing.clamp(READ_BYTES, 4 << 20));
                    reader
                        .read_buf(&mut buffer)
                        .await
                        .ok()
                        .filter(|it| *it > 0)?;
                    self.state.lock().missed_pings = 0;
                }
            }
        }
    }

    async fn write(&self, mut writer: Writer) -> std::io::Result<()> {
        loop {
            self.has_unsent.notified().await;
            let unsent = std::mem::take(&mut self.state.lock().unsent);
            writer.write_all(&unsent.concat()).await?;
            writer.flush().await?;
        }
    }

    /// Returns once the broker hangs, or the connection has retired. A SASL session cannot be renewed
    /// beside other requests, so another connection takes over.
    async fn ping(&self, retire_at: Option<Instant>) {
        loop {
            sleep(PING_INTERVAL).await;
            let is_throttled = self.throttled_until().is_some();
            let (canceled, keeps_locks) = {
                let mut state = self.state.lock();
                state.missed_pings += u32::from(!is_throttled);
                if state.missed_pings > MISSED_PINGS_MAX
                    || (state.is_retiring && state.pending.is_empty() && state.keeps_locks)
                {
                    return;
                }
                state.is_retiring |= retire_at.is_some_and(|at| at <= Instant::now());
                state.keeps_locks = state.is_retiring;
                let canceled = state
                    .pending
                    .keys()
                    .copied()
                    .filter(|_| state.is_retiring)
                    .collect();
                (canceled, state.keeps_locks)
            };
            self.control(canceled, keeps_locks);
        }
    }
}
