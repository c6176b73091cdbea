//! Implements the broker's [`Network`] on turmoil. Hashes the bytes that brokers read, and can
//! stall links between hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use ottla_net::{BoxFuture, Connection, Listener, Network};
use tokio::io::{AsyncRead, ReadBuf};

/// One host's view of the simulated network.
pub struct SimNetwork {
    /// The host's name.
    pub me: String,
    pub wires: Links,
}

/// Network state shared by all hosts: a hash of the bytes that brokers read, and the stalled links.
#[derive(Clone, Default)]
pub struct Links(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    hash: u64,
    /// Stalled links as (sender, receiver). Their data is delayed, as if packets were lost and
    /// retransmitted.
    stalled: BTreeSet<(String, String)>,
    waiting: Vec<Waker>,
    /// Reads that had to wait for a stalled link.
    held_up: u64,
    /// Address redirections for new connections. `misdirected` counts the redirected connections.
    stale_names: BTreeMap<String, String>,
    misdirected: u64,
}

impl Links {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the hash over all bytes that brokers have read.
    pub fn hash(&self) -> u64 {
        self.lock().hash
    }

    /// Returns how many reads had to wait for a stalled link.
    pub fn held_up(&self) -> u64 {
        self.lock().held_up
    }

    /// Redirects new connections from address `name` to address `to`, until [`Self::correct_names`]
    /// is called.
    pub fn misdirect(&self, name: String, to: String) {
        self.lock().stale_names.insert(name, to);
    }

    /// Removes all redirections. Connections that were already redirected stay open.
    pub fn correct_names(&self) {
        self.lock().stale_names.clear();
    }

    /// Returns the number of connections that were redirected to the wrong host.
    pub fn misdirected(&self) -> u64 {
        self.lock().misdirected
    }

    /// Holds back all data from one host to another, until [`Self::flow`].
    pub fn stall(&self, from: &str, to: &str) {
        self.lock().stalled.insert((from.to_owned(), to.to_owned()));
    }

    /// Resumes a link and delivers the data that [`Self::stall`] held back.
    pub fn flow(&self, from: &str, to: &str) {
        let mut state = self.lock();
        state.stalled.remove(&(from.to_owned(), to.to_owned()));
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// The read half of a host's connection.
struct HashingReader {
    stream: turmoil::net::tcp::OwnedReadHalf,
    /// The link: the sender, and the host that reads.
    way: (String, String),
    wires: Links,
}

impl AsyncRead for HashingReader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let me = self.get_mut();
        {
            let mut state = me.wires.lock();
            if state.stalled.contains(&me.way) {
                state.held_up += 1;
                state.waiting.push(context.waker().clone());
                return Poll::Pending;
            }
        }
        let before = buf.filled().len();
        let polled = Pin::new(&mut me.stream).poll_read(context, buf);
        let heard = &buf.filled()[before..];
        let mut state = me.wires.lock();
        if !heard.is_empty() {
            state.hash = crate::history::hashed(state.hash, heard);
        }
        polled
    }
}

struct SimListener {
    inner: turmoil::net::TcpListener,
    me: String,
    wires: Links,
}

fn split(stream: turmoil::net::TcpStream, peer: SocketAddr, me: &str, wires: &Links) -> Connection {
    let (stream, writer) = stream.into_split();
    let from = turmoil::reverse_lookup(peer.ip()).unwrap_or_default();
    let ear = HashingReader {
        stream,
        way: (from, me.to_owned()),
        wires: wires.clone(),
    };
    Connection {
        reader: Box::new(ear),
        writer: Box::new(writer),
        peer,
        probe: None,
    }
}

impl Listener for SimListener {
    /// Does nothing: the listener is open once it is bound, and connections queue until the first
    /// accept.
    fn open(&self) -> io::Result<()> {
        Ok(())
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async {
            let (stream, peer) = self.inner.accept().await?;
            Ok(split(stream, peer, &self.me, &self.wires))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr().expect("a listener has an address")
    }
}

impl Network for SimNetwork {
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let inner = turmoil::net::TcpListener::bind(address).await?;
            let listener = SimListener {
                inner,
                me: self.me.clone(),
                wires: self.wires.clone(),
            };
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let stale = self.wires.lock().stale_names.get(address).cloned();
            let stream =
                turmoil::net::TcpStream::connect(stale.as_deref().unwrap_or(address)).await?;
            self.wires.lock().misdirected += u64::from(stale.is_some());
            let peer = stream.peer_addr()?;
            Ok(split(stream, peer, &self.me, &self.wires))
        })
    }
}
