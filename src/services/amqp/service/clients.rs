//! The open connections and their links, for `ottla top`, the console and metrics.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use ottla_base::sync::Mutex;
use ottla_protocol::messages::OttlaAmqpResponse;
use ottla_protocol::messages::amqp::AmqpLink;

use crate::fault::{Fault, Result};
use crate::memory::{Account, Charge};
use ottla_metrics::AmqpMetrics;

/// A tenant may have this fraction of the port's connections and memory.
pub(super) const TENANT_SHARE: usize = 4;
const DESCRIBED_LINKS_MAX: usize = 200;
/// What a connection or a link counts against `amqp.memory_bytes` while it is idle.
const IDLE_BYTES: usize = 8 << 10;

struct Client {
    container: String,
    user: String,
    peer: SocketAddr,
    namespace: String,
}

struct Link {
    client: Arc<Client>,
    address: String,
    is_consumer: bool,
    messages: AtomicI64,
    unsettled: AtomicI64,
}

#[derive(Default)]
struct Tenant {
    connections: usize,
    links: BTreeMap<u64, Arc<Link>>,
}

pub(crate) struct Clients {
    metrics: AmqpMetrics,
    pub(crate) connections_max: usize,
    tenants: Mutex<BTreeMap<String, Tenant>>,
    next_link: AtomicU64,
}

/// An open connection, which is listed until this is dropped.
pub(crate) struct ClientEntry {
    clients: Arc<Clients>,
    client: Arc<Client>,
    memory: Arc<Account>,
    _charge: Charge,
}

/// An attached link, which is listed until this is dropped.
pub(crate) struct LinkEntry {
    clients: Arc<Clients>,
    number: u64,
    link: Arc<Link>,
    _charge: Charge,
}

impl Clients {
    pub(super) fn new(metrics: AmqpMetrics, connections_max: usize) -> Arc<Self> {
        Arc::new(Self {
            metrics,
            connections_max,
            tenants: Mutex::default(),
            next_link: 0.into(),
        })
    }

    pub(crate) fn open(
        self: &Arc<Self>,
        (namespace, user): (&str, &str),
        memory: &Arc<Account>,
        container: &str,
        peer: SocketAddr,
    ) -> Result<ClientEntry> {
        let _charge = memory.try_charge(IDLE_BYTES + container.len())?;
        let (most, mut tenants) = (self.connections_max, self.tenants.lock());
        if self.metrics.connections.get().unsigned_abs() >= most as u64 {
            return Err(Fault::limit(format!(
                "The broker has {most} AMQP connections. Raise amqp.connections, and the limit on open files."
            )));
        }
        let tenant = tenants.entry(namespace.to_owned()).or_default();
        if !namespace.is_empty() && tenant.connections >= most.div_ceil(TENANT_SHARE) {
            return Err(Fault::limit(format!(
                "A tenant may have {} AMQP connections to a broker (amqp.connections).",
                tenant.connections
            )));
        }
        tenant.connections += 1;
        self.metrics.connections.inc();
        let client = Client {
            container: container[..container.floor_char_boundary(200)].to_owned(),
            user: user.to_owned(),
            peer,
            namespace: namespace.to_owned(),
        };
        Ok(ClientEntry {
            clients: Arc::clone(self),
            memory: Arc::clone(memory),
            client: Arc::new(client),
            _charge,
        })
    }

    pub(super) fn describe(&self, namespace: &str) -> OttlaAmqpResponse {
        let copy = |it: &Tenant| {
            (
                it.connections,
                it.links.values().cloned().collect::<Vec<_>>(),
            )
        };
        let (connections, mut links) = self
            .tenants
            .lock()
            .get(namespace)
            .map(copy)
            .unwrap_or_default();
        let consumers = links.iter().filter(|it| it.is_consumer).count();
        let count = |it: usize| i32::try_from(it).unwrap_or(i32::MAX);
        links.sort_by_cached_key(|it| (-it.unsettled.load(Relaxed), -it.messages.load(Relaxed)));
        let describe = |it: &Arc<Link>| AmqpLink {
            container_id: it.client.container.as_str().into(),
            user: it.client.user.as_str().into(),
            client_host: it.client.peer.to_string().into(),
            address: it.address.as_str().into(),
            is_consumer: it.is_consumer,
            messages: it.messages.load(Relaxed),
            unsettled: it.unsettled.load(Relaxed),
        };
        OttlaAmqpResponse {
            connection_count: count(connections),
            producer_count: count(links.len() - consumers),
            consumer_count: count(consumers),
            links: links
                .iter()
                .take(DESCRIBED_LINKS_MAX)
                .map(describe)
                .collect(),
            ..Default::default()
        }
    }
}

impl ClientEntry {
    /// `bytes` is what the link needs beyond an ordinary one.
    pub(crate) fn attach(
        &self,

        address: &str,
        is_consumer: bool,
        bytes: usize,
    ) -> Result<LinkEntry> {
        let _charge = self.memory.try_charge(IDLE_BYTES + bytes)?;
        let link = Arc::new(Link {
            client: Arc::clone(&self.client),
            address: address.to_owned(),
            is_consumer,
            messages: 0.into(),
            unsettled: 0.into(),
        });
        let clients = &self.clients;
        let number = clients.next_link.fetch_add(1, Relaxed);
        if let Some(tenant) = clients.tenants.lock().get_mut(&self.client.namespace) {
            tenant.links.insert(number, Arc::clone(&link));
        }
        self.clients.metrics.links(is_consumer).inc();
        Ok(LinkEntry {
            clients: Arc::clone(clients),
            number,
            link,
            _charge,
        })
    }
}

impl Drop for ClientEntry {
    fn drop(&mut self) {
        self.clients.metrics.connections.dec();
        if let Some(tenant) = self.clients.tenants.lock().get_mut(&self.client.namespace) {
            tenant.connections -= 1;
        }
    }
}

impl LinkEntry {
    /// Counts a message, which is unsettled.
    pub(crate) fn count_message(&self) {
        self.link.messages.fetch_add(1, Relaxed);
        self.link.unsettled.fetch_add(1, Relaxed);
        self.clients.metrics.messages(self.link.is_consumer).inc();
    }

    pub(crate) fn count_outcome(&self) {
        self.link.unsettled.fetch_sub(1, Relaxed);
    }

    pub(crate) fn unsettled(&self) -> i64 {
        self.link.unsettled.load(Relaxed)
    }
}

impl Drop for LinkEntry {
    fn drop(&mut self) {
        self.clients.metrics.links(self.link.is_consumer).dec();
        if let Some(tenant) = self
            .clients
            .tenants
            .lock()
            .get_mut(&self.link.client.namespace)
        {
            tenant.links.remove(&self.number);
        }
    }
}
