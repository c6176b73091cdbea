//! The Kafka client of one user, which all of that user's connections share.

mod channel;
mod claim;
mod leaders;
mod locks;
mod membership;
mod provision;
mod reading;
mod state;
mod topic;
mod transaction;
mod writer;

use ottla_protocol::messages::OttlaAmqpRequest;
use ottla_protocol::messages::amqp::amqp_action;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use channel::Channel;
pub(crate) use claim::Claim;
pub(crate) use locks::{Acknowledgement, Lock, Reading, Received};
pub(crate) use membership::Membership;
use ottla_base::sync::Mutex;
use ottla_client::{Client, ClientError, address};
use ottla_http_server::auth::Authorization;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::metadata::MetadataRequestTopic;
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};
use ottla_protocol::wire::Request;
pub(crate) use provision::Subscription;
pub(crate) use reading::{Fetched, Poll};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;
pub(crate) use topic::{Entry, Topic};
pub(crate) use transaction::Writes;

use crate::fault::Result;
use crate::memory::Account;
use crate::service::Service;

/// The number of sweeps for which something unused is kept.
const IDLE_SWEEPS: u32 = 12;
/// The most administrative requests and Kafka transactions that one caller runs at a time.
const CLIENTS_MAX: usize = 16;
/// How long to wait for a broker to accept a connection.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// A quota on produced bytes mutes a connection, which must not hold up consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Produce,
    Other,
}

/// The connection to one broker, or when the last attempt failed.
type ChannelSlot = tokio::sync::Mutex<Option<Result<Arc<Channel>, Instant>>>;

pub(crate) struct Caller {
    pub(crate) service: Arc<Service>,
    credentials: Option<Authorization>,
    /// The memory of the caller's tenant.
    pub(crate) memory: Arc<Account>,
    /// Opens connections. Its address is that of this broker.
    dialer: OnceCell<(Client, String)>,
    /// The addresses of the brokers that are online.
    brokers: Mutex<BTreeMap<i32, String>>,
    channels: Mutex<BTreeMap<(i32, Lane), Arc<ChannelSlot>>>,
    topics: Mutex<BTreeMap<String, Arc<Topic>>>,
    members: state::Members,
    claims: Mutex<BTreeMap<u64, Arc<state::Claimed>>>,
    is_renewing_claims: AtomicBool,
    clients: Semaphore,
    transactors: Mutex<Vec<state::Transactor>>,
    /// Held while a queue or a subscription is created or deleted. It has the time at which
    /// abandoned subscriptions were last deleted.
    provisioning: tokio::sync::Mutex<Option<Instant>>,
    idle_sweeps: AtomicU32,
}

/// Counts the sweeps for which something was unused, and returns whether it is to be freed.
fn note_use(idle_sweeps: &AtomicU32, is_used: bool) -> bool {
    if is_used {
        idle_sweeps.store(0, Relaxed);
    }
    idle_sweeps.fetch_add(1, Relaxed) >= IDLE_SWEEPS
}

impl Caller {
    pub(crate) fn new(
        service: &Arc<Service>,
        credentials: Option<Authorization>,
        memory: Arc<Account>,
    ) -> Arc<Self> {
        Arc::new(Self {
            service: Arc::clone(service),
            credentials,
            memory,
            dialer: OnceCell::new(),
            brokers: Mutex::default(),
            channels: Mutex::default(),
            topics: Mutex::default(),
            members: Mutex::default(),
            claims: Mutex::default(),
            is_renewing_claims: false.into(),
            clients: Semaphore::new(CLIENTS_MAX),
            transactors: Mutex::default(),
            provisioning: tokio::sync::Mutex::default(),
            idle_sweeps: 0.into(),
        })
    }

    pub(crate) fn namespace(&self) -> &str {
        self.credentials.as_ref().map_or("", |it| &it.namespace)
    }

    pub(crate) fn user(&self) -> &str {
        self.credentials
            .as_ref()
            .and_then(|it| it.user.as_deref())
            .unwrap_or_default()
    }

    pub(crate) fn note_use(&self, is_used: bool) -> bool {
        note_use(&self.idle_sweeps, is_used)
    }

    pub(crate) fn sweep(self: &Arc<Self>) {
        let is_unused =
            |_: &_, it: &mut Arc<Topic>| note_use(&it.idle_sweeps, Arc::strong_count(it) > 1);
        let topics: Vec<_> = self.topics.lock().extract_if(.., is_unused).collect();
        let transactors: Vec<_> = self
            .transactors
            .lock()
            .extract_if(.., |it| note_use(&it.idle_sweeps, false))
            .collect();
        drop((topics, transactors));
        self.renew_claims();
    }

    async fn new_client(&self) -> Result<Client> {
        self.service.access.connect(self.credentials.as_ref()).await
    }

    /// Connects to this broker. It must succeed before any other request is made.
    pub(crate) async fn connect(&self) -> Result<()> {
        let open = async || {
            let mut client = self.new_client().await?;
            let address = client.any().await?.broker().to_owned();
            Ok::<_, crate::fault::Fault>((client, address))
        };
        self.dialer.get_or_try_init(open).await?;
        Ok(self.metadata(None).await.map(drop)?)
    }

    fn own_broker(&self) -> i32 {
        self.service.context.broker.0
    }

    /// Returns the connection to a broker, and opens it if necessary.
    pub(crate) async fn channel(
        &self,
        broker: i32,
        lane: Lane,
    ) -> Result<Arc<Channel>, ClientError> {
        let slot = Arc::clone(self.channels.lock().entry((broker, lane)).or_default());
        let (began, mut slot) = (Instant::now(), slot.lock().await);
        let offline = |kind: std::io::ErrorKind| ClientError::Connect {
            broker: broker.to_string(),
            source: kind.into(),
        };
        match &*slot {
            Some(Ok(channel)) if channel.is_usable() => return Ok(Arc::clone(channel)),
            // Those that waited for an attempt share its failure.
            Some(Err(failed)) if *failed > began => {
                return Err(offline(std::io::ErrorKind::NotConnected));
            }
            _ => *slot = None,
        }
        let (dialer, own_address) = self.dialer.get().expect("the caller is connected");
        let address = match broker == self.own_broker() {
            true => Some(own_address.clone()),
            false => self.brokers.lock().get(&broker).cloned(),
        };
        let address = address.ok_or_else(|| offline(std::io::ErrorKind::HostUnreachable))?;
        let open = async { Channel::open(&self.service, dialer.connect_to(&address).await?).await };
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(open)).await;
        let opened = opened.unwrap_or_else(|_| Err(offline(std::io::ErrorKind::TimedOut)));
        *slot = Some(opened.as_ref().map(Arc::clone).map_err(|_| Instant::now()));
        opened
    }

    pub(crate) async fn call<R: Request>(
        &self,
        broker: i32,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let lane = if R::API == ApiKey::Produce {
            Lane::Produce
        } else {
            Lane::Other
        };
        self.channel(broker, lane).await?.call(request).await
    }

    /// Adds a message to a temporary destination. With an empty payload, only checks that it exists.
    pub(crate) async fn send_temporary(
        &self,
        (broker, name): (i32, &str),
        payload: bytes::Bytes,
        origin: u64,
    ) -> Result<()> {
        let service = &self.service;
        if broker != self.own_broker() && !self.brokers.lock().contains_key(&broker) {
            self.metadata(None).await?;
        }
        // This broker also knows that the destination of an offline broker is gone.
        if broker == self.own_broker() || !self.brokers.lock().contains_key(&broker) {
            return service.temporaries.send(
                self.namespace(),
                name,
                &payload,
                origin,
                service.now_ms(),
            );
        }
        let request = OttlaAmqpRequest {
            action: amqp_action::SEND,
            name: name.into(),
            owner: origin.cast_signed(),
            message: payload,
        };
        let response = match self.call(broker, &request).await {
            Ok(response) => response,
            Err(error) => {
                drop(self.metadata(None).await);
                return Err(error.into());
            }
        };
        Ok(ClientError::check(
            "sending to a temporary destination",
            response.error_code,
            response.error_message.as_deref(),
        )?)
    }

    /// Asks this broker for the online brokers, and for a topic.
    async fn metadata(&self, topic: Option<&str>) -> Result<MetadataResponse, ClientError> {
        let named = |name: &str| MetadataRequestTopic {
            name: Some(name.into()),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: Some(topic.map(named).into_iter().collect()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let response = self.call(self.own_broker(), &request).await?;
        let brokers = response
            .brokers
            .iter()
            .map(|it| (it.node_id, address(&it.host, it.port)));
        *self.brokers.lock() = brokers.collect();
        Ok(response)
    }
}
