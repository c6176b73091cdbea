//! The network abstraction. All socket I/O goes through the [`Network`] trait.
//!
//! `TokioNetwork` is the real implementation. The simulation provides its own implementation and
//! runs the production broker code on top of it.

mod accepted;
pub mod hinted;
pub mod hints;
pub mod rate_limit;
pub mod tls_error;

use std::collections::HashSet;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

pub use accepted::Accepted;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use ottla_base::platform::has_peer_closed;
use ottla_base::sync::Mutex;
use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

/// HTTP headers that indicate a proxy. A proxy may connect from this machine on behalf of remote users.
pub const PROXY_HEADERS: [&str; 7] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-real-ip",
];

/// The boxed future type returned by this module's traits.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The receiving half of a connection.
pub type Reader = Box<dyn AsyncRead + Send + Unpin>;
/// The sending half of a connection.
pub type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// A non-blocking probe that asks the OS whether the peer has closed a connection, even if there is
/// still unread data.
pub type PeerClosed = Box<dyn Fn() -> bool + Send + Sync>;

/// One established connection, split into its two halves.
pub struct Connection {
    /// The receiving half.
    pub reader: Reader,
    /// The sending half. Vectored writes are passed through to the socket.
    pub writer: Writer,
    /// The peer's address.
    pub peer: SocketAddr,
    /// A probe for whether the peer has closed the connection, or `None` if the connection does not
    /// support one.
    pub probe: Option<PeerClosed>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection({})", self.peer)
    }
}

/// A listening socket.
pub trait Listener: Send + Sync {
    /// Starts listening. Until this is called, connections are refused.
    ///
    /// # Errors
    /// Fails if another process has started listening on the address.
    fn open(&self) -> io::Result<()>;
    /// Waits for the next connection. The listener must be open.
    ///
    /// # Errors
    /// Returns the OS error. `EMFILE` and `ENFILE` mean that no file descriptors are left, in which
    /// case the caller should back off and retry.
    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>>;
    /// Like [`Listener::accept`], but for a connection from another broker. Where possible, this
    /// arranges for the OS to close the connection before client connections if the process is
    /// killed. Clients fail over as soon as their connection closes, and the other brokers should
    /// already know about the failure by then.
    ///
    /// # Errors
    /// Returns the same errors as [`Listener::accept`].
    fn accept_peer(&self) -> BoxFuture<'_, io::Result<Connection>> {
        self.accept()
    }
    /// Returns the bound address, including the assigned port if port 0 was requested.
    fn local_addr(&self) -> SocketAddr;
    /// Returns whether other hosts can connect to this listener. Always `false` in a simulation.
    fn is_public(&self) -> bool {
        false
    }

    /// Returns the connections from [`Listener::accept`], if another thread can end them.
    fn accepted(&self) -> Option<Arc<Accepted>> {
        None
    }
}

/// A network on which to listen for and open connections.
pub trait Network: Send + Sync + 'static {
    /// Binds `address` (`host:port`) without listening on it yet. Port 0 lets the OS choose a port.
    /// Until [`Listener::open`] is called, connections are refused rather than queued.
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
    /// Binds `address` and starts listening on it.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = self.bind(address).await?;
            listener.open()?;
            Ok(listener)
        })
    }
    /// Connects to `address` (`host:port`).
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>>;
    /// Like [`Network::connect`], but fails unless the host accepts the connection within `limit`.
    /// A TLS handshake has its own, longer limit.
    fn connect_within<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let why = "the name lookup or the connection timed out";
            let connected = timeout(limit, self.connect(address)).await;
            connected.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, why))?
        })
    }

    /// Returns the peers' last known IP addresses, if this network uses them.
    fn hints(&self) -> Option<&hints::Hints> {
        None
    }
}

/// The operating system's network.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokioNetwork;

/// The maximum number of connections waiting to be accepted. The kernel lowers it to
/// `net.core.somaxconn`. All clients reconnect at once after a restart, and one that finds the queue
/// full retries only after a second.
const BACKLOG: u32 = 65_535;
/// The upper bound for high file descriptor numbers, regardless of the open file limit. The kernel
/// allocates 8 bytes for every number up to the highest one in use.
const HIGH_DESCRIPTORS_END: u64 = 1 << 16;

/// Returns the process's open file limit.
#[must_use]
pub fn descriptor_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// A listener on every address that a host name resolves to. For example, `localhost` resolves to
/// both `::1` and `127.0.0.1`, and some clients only try one of them.
struct TokioListener {
    /// The sockets that are bound but not yet listening.
    bound: Mutex<Vec<TcpSocket>>,
    open: OnceLock<Vec<TcpListener>>,
    address: SocketAddr,
    is_public: bool,
    accepted: Arc<Accepted>,
}

fn split(
    stream: TcpStream,
    peer: SocketAddr,
    accepted: Option<&Accepted>,
) -> io::Result<Connection> {
    // Responses are written whole, so Nagle's algorithm would only add latency.
    stream.set_nodelay(true)?;
    let (reader, writer) = stream.into_split();
    Ok(Connection {
        reader: match accepted {
            Some(accepted) => Box::new(accepted.add(reader)),
            None => Box::new(reader),
        },
        writer: Box::new(writer),
        peer,
        probe: None,
    })
}

impl TokioListener {
    async fn next(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let open = self.open.get().ok_or(io::ErrorKind::NotConnected)?;
        let next = |context: &mut Context<'_>| {
            open.iter()
                .map(|it| it.poll_accept(context))
                .find(Poll::is_ready)
        };
        poll_fn(|context| next(context).unwrap_or(Poll::Pending)).await
    }
}

impl Listener for TokioListener {
    fn open(&self) -> io::Result<()> {
        let bound = std::mem::take(&mut *self.bound.lock());
        if !bound.is_empty() {
            let listening = bound
                .into_iter()
                .map(|socket| socket.listen(BACKLOG))
                .collect::<io::Result<_>>()?;
            self.open.get_or_init(|| listening);
        }
        Ok(())
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async {
            let (stream, peer) = self.next().await?;
            split(stream, peer, Some(&self.accepted))
        })
    }

    fn accept_peer(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async {
            let (stream, peer) = self.next().await?;
            split(with_high_descriptor(stream)?, peer, None)
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn is_public(&self) -> bool {
        self.is_public
    }

    fn accepted(&self) -> Option<Arc<Accepted>> {
        Some(Arc::clone(&self.accepted))
    }
}

impl Network for TokioNetwork {
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let addresses: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
            let nowhere = || {
                io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!("{address} does not resolve to any address"),
                )
            };
            Ok(Box::new(bind_to_all(&addresses)?.ok_or_else(nowhere)?) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let stream = connect(address).await?;
            let peer = stream.peer_addr()?;
            // The duplicated descriptor does not keep the connection open, because the writer shuts
            // the socket down when it is dropped.
            let watched = stream.as_fd().try_clone_to_owned().ok();
            let probe = watched
                .map(|socket| Box::new(move || has_peer_closed(socket.as_fd())) as PeerClosed);
            Ok(Connection {
                probe,
                ..split(stream, peer, None)?
            })
        })
    }
}

/// How long to wait for one resolved address before also trying the next. Some addresses never
/// respond, for example when a firewall drops packets or IPv6 has no route.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to `address` (`host:port`), using the first resolved address that accepts the
/// connection.
///
/// # Errors
/// Fails if the name does not resolve or no address accepts the connection.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let unresolved = |error: io::Error| {
        io::Error::new(error.kind(), format!("the name does not resolve: {error}"))
    };
    first_to_answer(
        tokio::net::lookup_host(address)
            .await
            .map_err(unresolved)?
            .collect(),
        TcpStream::connect,
    )
    .await
}

async fn first_to_answer<A, T, F>(addresses: Vec<A>, connect: impl Fn(A) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut left = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failed = io::Error::new(
        io::ErrorKind::InvalidInput,
        "the name does not resolve to any address",
    );
    loop {
        match left.next() {
            Some(address) => attempts.push(connect(address)),
            None if attempts.is_empty() => return Err(failed),
            None => {}
        }
        let delay = if left.len() > 0 {
            CONNECTION_ATTEMPT_DELAY
        } else {
            Duration::MAX
        };
        match timeout(delay, attempts.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(error))) => failed = error,
            Ok(None) | Err(_) => {}
        }
    }
}

/// Moves a connection to a high file descriptor number, so that it closes early when the process
/// dies. Linux closes descriptors from highest to lowest, so this connection closes before the log
/// files and client connections.
fn with_high_descriptor(stream: TcpStream) -> io::Result<TcpStream> {
    let limit = descriptor_limit().min(HIGH_DESCRIPTORS_END);
    let lowest = i32::try_from(limit - limit / 8).unwrap_or(i32::MAX);
    let socket = stream.into_std()?;
    // If no high number is free, keep the original descriptor.
    let high = fcntl_dupfd_cloexec(&socket, lowest).map_or(socket, std::net::TcpStream::from);
    TcpStream::from_std(high)
}

/// The number of ports to try when the OS chooses the port. A port that is free on one address may
/// be in use on another.
const PORT_TRIES: usize = 16;

/// Binds the same port on each of `addresses` that exists on this host. Returns `None` if
/// `addresses` is empty.
fn bind_to_all(addresses: &[SocketAddr]) -> io::Result<Option<TokioListener>> {
    // `/etc/hosts` often lists an address twice.
    let mut seen = HashSet::new();
    let addresses: Vec<SocketAddr> = addresses
        .iter()
        .copied()
        .filter(|address| seen.insert(*address))
        .collect();
    let chooses = addresses.first().is_some_and(|address| address.port() == 0);
    let mut tries = 0;
    loop {
        tries += 1;
        match bind_once(&addresses) {
            Err(error)
                if chooses && error.kind() == io::ErrorKind::AddrInUse && tries < PORT_TRIES => {}
            bound => return bound,
        }
    }
}

fn bind_once(addresses: &[SocketAddr]) -> io::Result<Option<TokioListener>> {
    let mut bound: Vec<TcpSocket> = Vec::new();
    let mut first: Option<SocketAddr> = None;
    let mut failed = None;
    for requested in addresses {
        let address = SocketAddr::new(
            requested.ip(),
            first.map_or(requested.port(), |first| first.port()),
        );
        match bind_to(address) {
            Ok(socket) => {
                first = Some(first.unwrap_or(socket.local_addr()?));
                bound.push(socket);
            }
            // Fail, because clients that resolve the name to this address would reach another
            // program.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            // Skip the address, because the name may resolve to IPv6 addresses on a host without
            // IPv6.
            Err(error) => failed = Some(error),
        }
    }

    let is_public = addresses
        .iter()
        .any(|address| !address.ip().to_canonical().is_loopback());
    match (first, failed) {
        (Some(address), _) => Ok(Some(TokioListener {
            bound: Mutex::new(bound),
            open: OnceLock::new(),
            accepted: Arc::default(),
            address,
            is_public,
        })),
        (None, Some(error)) => Err(error),
        (None, None) => Ok(None),
    }
}

fn bind_to(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    // Let a restarted broker bind its port immediately, even if connections from its previous run
    // are lingering.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_bound_listener_refuses_connections_until_it_is_opened() {
        let listener = TokioNetwork.bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().to_string();
        let refused = TokioNetwork.connect(&address).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(
            listener.accept().await.unwrap_err().kind(),
            io::ErrorKind::NotConnected
        );
        listener.open().unwrap();
        let (called, taken) = tokio::join!(TokioNetwork.connect(&address), listener.accept());
        assert_eq!(called.unwrap().peer.to_string(), address);
        taken.unwrap();
        listener.open().unwrap();
        let taken = TokioNetwork.listen(&address).await.map(drop).unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
    }

    #[tokio::test]
    async fn a_listener_binds_every_address_of_a_host_name() {
        let two = ["127.0.0.1:0", "127.0.0.2:0"].map(|it| it.parse().unwrap());
        // On a host without IPv6, binding the other addresses is enough.
        let all = [two[0], "[::1]:0".parse().unwrap(), two[1], two[0]];
        let listener = bind_to_all(&all).unwrap().unwrap();
        listener.open().unwrap();
        for host in ["127.0.0.1", "127.0.0.2"] {
            let address = format!("{host}:{}", listener.local_addr().port());
            let (called, taken) = tokio::join!(TokioNetwork.connect(&address), listener.accept());
            assert_eq!(called.unwrap().peer.to_string(), address);
            taken.unwrap();
        }
        let again =
            two.map(|it: SocketAddr| SocketAddr::new(it.ip(), listener.local_addr().port()));
        assert_eq!(
            bind_to_all(&again).map(drop).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
        assert!(bind_to_all(&[]).unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_address_does_not_block_connecting_to_the_next_one() {
        let [silent, refusing, there] =
            [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let connect = |address| async move {
            match address {
                _ if address == silent => std::future::pending().await,
                _ if address == there => Ok(address),
                _ => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
            }
        };
        assert_eq!(
            first_to_answer(vec![silent, refusing, there], connect)
                .await
                .unwrap(),
            there
        );
        let refused = first_to_answer(vec![refusing, refusing], connect)
            .await
            .unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(
            first_to_answer(vec![], connect).await.unwrap_err().kind(),
            io::ErrorKind::InvalidInput
        );
    }

    #[tokio::test]
    async fn a_closed_connection_is_detected_even_with_unread_data() {
        let listener = TokioNetwork.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().to_string();
        let (called, taken) = tokio::join!(TokioNetwork.connect(&address), listener.accept());
        let (called, mut taken) = (called.unwrap(), taken.unwrap());
        let is_over = called.probe.unwrap();
        assert!(!is_over());
        taken.writer.write_all(b"said before").await.unwrap();
        assert!(
            !is_over(),
            "unread data should not count as a closed connection"
        );
        drop(taken);
        // The kernel has sent the FIN by the time `drop` returns.
        assert!(is_over());
    }

    /// Returns this process's open file descriptor numbers.
    fn descriptors() -> Vec<u64> {
        let names = std::fs::read_dir("/proc/self/fd")
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        names
            .map(|name| name.to_str().unwrap().parse().unwrap())
            .collect()
    }

    #[tokio::test]
    async fn inter_broker_connections_get_higher_file_descriptors_than_client_connections() {
        let limit = getrlimit(Resource::Nofile)
            .current
            .unwrap_or(u64::MAX)
            .min(HIGH_DESCRIPTORS_END);
        let high = || {
            descriptors()
                .iter()
                .filter(|number| **number >= limit - limit / 8)
                .count()
        };
        let listener = TokioNetwork.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().to_string();
        let (client, taken) = tokio::join!(TokioNetwork.connect(&address), listener.accept());
        let _of_a_client = (client.unwrap(), taken.unwrap());
        assert_eq!(high(), 0);
        let (called, taken) = tokio::join!(TokioNetwork.connect(&address), listener.accept_peer());
        let (mut called, mut taken) = (called.unwrap(), taken.unwrap());
        assert_eq!(high(), 1);
        taken.writer.write_all(b"goes through").await.unwrap();
        let mut heard = [0; 12];
        called.reader.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"goes through");
        drop(taken);
        assert_eq!(high(), 0);
        assert!(called.probe.unwrap()());
    }
}
