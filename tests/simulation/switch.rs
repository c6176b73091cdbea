//! An in-memory network for large clusters, whose cost depends only on the traffic.
//!
//! In every tick, turmoil scans all links once per host, which is cubic in the number of hosts.
//! This network has a single queue of packets instead, and delivers them between two ticks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use ottla_net::{BoxFuture, Connection, Listener, Network};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, oneshot};

/// A zero-based broker number, or [`CLIENT_HOST`].
pub type Host = usize;
/// The host of all clients.
pub const CLIENT_HOST: Host = 0xffff;
/// The largest write that passes a size-limited link.
const SMALL_WRITE_BYTES: usize = 1_400;

/// The number of writes on each link between two brokers, by sender and receiver.
pub type Traffic = BTreeMap<(Host, Host), u64>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The network that connects all hosts of a run.
#[derive(Clone, Default)]
pub struct Switch(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    listeners: BTreeMap<(Host, u16), mpsc::UnboundedSender<Connection>>,
    in_flight: Vec<Packet>,
    /// The packets on cut links. They arrive after [`Switch::heal`], as if TCP retransmitted them.
    held: Vec<Packet>,
    /// Cut links as (sender, receiver).
    cut: BTreeSet<(Host, Host)>,
    /// Hosts that can neither send nor receive.
    unplugged: BTreeSet<Host>,
    /// Brokers to which no connection that another broker has opened works.
    undialable: BTreeSet<Host>,
    size_limited: BTreeSet<(Host, Host)>,
    delays: BTreeMap<(Host, Host), Duration>,
    /// The time of the last delivery.
    now: Duration,
    traffic: Traffic,
}

impl State {
    /// Returns whether a packet must wait for [`Switch::heal`].
    fn holds_back(&self, packet: &Packet) -> bool {
        let (from, to) = (packet.from, packet.to);
        if self.cut.contains(&(from, to))
            || self.unplugged.contains(&from)
            || self.unplugged.contains(&to)
        {
            return true;
        }
        let is_limited = self.size_limited.contains(&(from, to));
        if from == CLIENT_HOST || to == CLIENT_HOST || (!is_limited && self.undialable.is_empty()) {
            return false;
        }

        let (mut pipe, length) = match &packet.payload {
            Payload::Connect(..) => return self.undialable.contains(&to),
            Payload::Reset(pipe) => return self.undialable.contains(&lock(pipe).acceptor),
            Payload::Data(pipe, bytes) => (lock(pipe), bytes.len()),
            Payload::End(pipe) => (lock(pipe), 0),
        };
        pipe.is_stalled |= is_limited && length > SMALL_WRITE_BYTES;
        pipe.is_stalled || self.undialable.contains(&pipe.acceptor)
    }
}

struct Packet {
    sent: Duration,
    from: Host,
    to: Host,
    payload: Payload,
}

enum Payload {
    /// Opens a connection to a port. Dropping the sender refuses the connection.
    Connect(u16, oneshot::Sender<Connection>),
    Data(SharedPipe, Vec<u8>),
    /// The writer has closed the pipe.
    End(SharedPipe),
    /// The reader has closed the pipe.
    Reset(SharedPipe),
}

/// One direction of a connection.
#[derive(Default)]
struct Pipe {
    /// The host that accepted the connection.
    acceptor: Host,
    /// Whether a write was too large for the link. TCP delivers nothing after a lost segment.
    is_stalled: bool,
    received: BytesMut,
    has_ended: bool,
    is_reset: bool,
    reader: Option<Waker>,
}

type SharedPipe = Arc<Mutex<Pipe>>;

impl State {
    /// Tries to deliver the held packets again, before those that were sent later.
    fn release_held(&mut self) {
        self.held.append(&mut self.in_flight);
        std::mem::swap(&mut self.held, &mut self.in_flight);
    }
}

impl Switch {
    /// Returns one host's view of the network.
    pub fn port(&self, host: Host) -> SwitchPort {
        SwitchPort {
            switch: self.clone(),
            host,
        }
    }

    /// Holds back all packets from one host to another.
    pub fn cut(&self, from: Host, to: Host) {
        lock(&self.0).cut.insert((from, to));
    }

    /// Holds back all packets from and to a host.
    pub fn unplug(&self, host: Host) {
        lock(&self.0).unplugged.insert(host);
    }

    /// Undoes [`Self::unplug`].
    pub fn plug_in(&self, host: Host) {
        let mut state = lock(&self.0);
        state.unplugged.remove(&host);
        state.release_held();
    }

    /// Holds back the connections that other brokers open, or have opened, to a broker.
    pub fn make_undialable(&self, host: Host) {
        lock(&self.0).undialable.insert(host);
    }

    /// Stalls each connection in this direction at its first large write, like an MTU black hole.
    pub fn limit_size(&self, from: Host, to: Host) {
        lock(&self.0).size_limited.insert((from, to));
    }

    /// Sets the latency from one host to another, also for the packets in flight.
    pub fn delay(&self, from: Host, to: Host, latency: Duration) {
        lock(&self.0).delays.insert((from, to), latency);
    }

    /// Restores all links.
    pub fn heal(&self) {
        let mut guard = lock(&self.0);
        let state = &mut *guard;
        state.cut.clear();
        state.unplugged.clear();
        state.undialable.clear();
        state.size_limited.clear();
        state.delays.clear();
        for packet in &state.held {
            if let Payload::Data(pipe, _) = &packet.payload {
                lock(pipe).is_stalled = false;
            }
        }
        state.release_held();
    }

    /// Returns the traffic between brokers since the last call.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut lock(&self.0).traffic)
    }

    /// Delivers the packets that are due.
    pub fn deliver(&self, now: Duration) {
        for packet in self.take_deliverable(now) {
            match packet.payload {
                Payload::Connect(port, reply) => self.accept(packet.from, packet.to, port, reply),
                Payload::Data(pipe, bytes) => {
                    update(&pipe, |pipe| pipe.received.extend_from_slice(&bytes));
                }
                Payload::End(pipe) => update(&pipe, |pipe| pipe.has_ended = true),
                Payload::Reset(pipe) => lock(&pipe).is_reset = true,
            }
        }
    }

    fn take_deliverable(&self, now: Duration) -> Vec<Packet> {
        let mut state = lock(&self.0);
        state.now = now;
        let mut deliverable = Vec::new();
        for packet in std::mem::take(&mut state.in_flight) {
            let (from, to) = (packet.from, packet.to);
            let delay = state.delays.get(&(from, to));
            if delay.is_some_and(|delay| now < packet.sent + *delay) {
                state.in_flight.push(packet);
                continue;
            }
            if state.holds_back(&packet) {
                state.held.push(packet);
                continue;
            }

            let is_between_brokers = from != CLIENT_HOST && to != CLIENT_HOST;
            if is_between_brokers && matches!(packet.payload, Payload::Data(..)) {
                *state.traffic.entry((from, to)).or_default() += 1;
            }
            deliverable.push(packet);
        }
        deliverable
    }

    fn accept(&self, from: Host, to: Host, port: u16, reply: oneshot::Sender<Connection>) {
        let Some(listener) = lock(&self.0).listeners.get(&(to, port)).cloned() else {
            return;
        };
        if reply.is_closed() {
            return;
        }

        let (requests, responses) = (SharedPipe::default(), SharedPipe::default());
        lock(&requests).acceptor = to;
        lock(&responses).acceptor = to;
        let accepted = self.connection(to, from, &requests, &responses);
        if listener.send(accepted).is_ok() {
            drop(reply.send(self.connection(from, to, &responses, &requests)));
        }
    }

    fn connection(
        &self,
        host: Host,
        peer: Host,
        inbound: &SharedPipe,
        outbound: &SharedPipe,
    ) -> Connection {
        let end = |pipe: &SharedPipe| PipeEnd {
            port: self.port(host),
            peer,
            pipe: Arc::clone(pipe),
        };
        Connection {
            reader: Box::new(PipeReader(end(inbound))),
            writer: Box::new(PipeWriter(end(outbound))),
            peer: socket_address(peer, 1),
            probe: None,
        }
    }
}

/// Changes a pipe and wakes its reader.
fn update(pipe: &SharedPipe, change: impl FnOnce(&mut Pipe)) {
    let reader = {
        let mut pipe = lock(pipe);
        change(&mut pipe);
        pipe.reader.take()
    };
    if let Some(reader) = reader {
        reader.wake();
    }
}

fn socket_address(host: Host, port: u16) -> SocketAddr {
    let [high, low] = u16::try_from(host).expect("few hosts").to_be_bytes();
    SocketAddr::from((Ipv4Addr::new(192, 168, high, low), port))
}

/// Splits `name:port`.
fn split_address(address: &str) -> (&str, u16) {
    let (name, port) = address.rsplit_once(':').expect("an address has a port");
    (name, port.parse().expect("a port is a number"))
}

/// One host's view of the network.
#[derive(Clone)]
pub struct SwitchPort {
    switch: Switch,
    host: Host,
}

impl SwitchPort {
    fn send(&self, to: Host, payload: Payload) {
        let mut state = lock(&self.switch.0);
        let packet = Packet {
            sent: state.now,
            from: self.host,
            to,
            payload,
        };
        state.in_flight.push(packet);
    }
}

impl Network for SwitchPort {
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        let (sender, backlog) = mpsc::unbounded_channel();
        let listener = SwitchListener {
            port: self.clone(),
            number: split_address(address).1,
            sender,
            backlog: tokio::sync::Mutex::new(backlog),
        };
        Box::pin(async move { Ok(Box::new(listener) as Box<dyn Listener>) })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let (name, port) = split_address(address);
            let id: usize = name
                .strip_prefix("broker-")
                .and_then(|id| id.parse().ok())
                .ok_or(io::ErrorKind::NotFound)?;
            let (reply, connected) = oneshot::channel();
            self.send(id - 1, Payload::Connect(port, reply));
            connected
                .await
                .map_err(|_| io::ErrorKind::ConnectionRefused.into())
        })
    }
}

struct SwitchListener {
    port: SwitchPort,
    number: u16,
    sender: mpsc::UnboundedSender<Connection>,
    backlog: tokio::sync::Mutex<mpsc::UnboundedReceiver<Connection>>,
}

impl Listener for SwitchListener {
    fn open(&self) -> io::Result<()> {
        lock(&self.port.switch.0)
            .listeners
            .insert((self.port.host, self.number), self.sender.clone());
        Ok(())
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async {
            let accepted = self.backlog.lock().await.recv().await;
            Ok(accepted.expect("the listener keeps a sender"))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        socket_address(self.port.host, self.number)
    }
}

struct PipeEnd {
    port: SwitchPort,
    peer: Host,
    pipe: SharedPipe,
}

impl PipeEnd {
    fn send(&self, payload: impl FnOnce(SharedPipe) -> Payload) {
        self.port.send(self.peer, payload(Arc::clone(&self.pipe)));
    }
}

struct PipeReader(PipeEnd);

impl AsyncRead for PipeReader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut pipe = lock(&self.0.pipe);
        if pipe.received.is_empty() && !pipe.has_ended {
            pipe.reader = Some(context.waker().clone());
            return Poll::Pending;
        }

        let length = pipe.received.len().min(buf.remaining());
        buf.put_slice(&pipe.received[..length]);
        pipe.received.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        self.0.send(Payload::Reset);
    }
}

struct PipeWriter(PipeEnd);

impl AsyncWrite for PipeWriter {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if lock(&self.0.pipe).is_reset {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        self.0.send(|pipe| Payload::Data(pipe, bytes.to_vec()));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.send(Payload::End);
        Poll::Ready(Ok(()))
    }
}

impl Drop for PipeWriter {
    fn drop(&mut self) {
        self.0.send(Payload::End);
    }
}
