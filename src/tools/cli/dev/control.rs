//! The socket through which `ottla dev kill`, `stop`, `start` and `restart` reach a running cluster.
//!
//! Only the `ottla dev` process signals brokers, and only children that it has not reaped. No
//! process id is stored anywhere, so none can be stale. Each cluster has its socket in a private
//! temporary directory. A client sends a line such as `kill 2`, and reads `ok TEXT` or `error TEXT`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use rustix::process::geteuid;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

/// A control directory is named with this prefix, the cluster's port, a dash and a random suffix.
const DIRECTORY_PREFIX: &str = "ottla-dev-control-";
const SOCKET: &str = "socket";
const REQUEST_BYTES_MAX: u64 = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, for example because no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What to do with a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    Stop,
    Start,
    Restart,
}

impl Action {
    const ALL: [Self; 4] = [Self::Kill, Self::Stop, Self::Start, Self::Restart];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Start => "start",
            Self::Restart => "restart",
        }
    }
}

/// A request whose client waits for the response.
pub(super) struct ControlRequest {
    pub(super) action: Action,
    pub(super) broker: u16,
    stream: UnixStream,
}

impl ControlRequest {
    async fn read(mut stream: UnixStream) -> Option<Self> {
        let mut line = String::new();
        let mut reader = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX));
        let read = timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await;
        read.ok()?.ok()?;
        let (action, broker) = line.strip_suffix('\n')?.split_once(' ')?;
        Some(Self {
            action: Action::ALL.into_iter().find(|it| it.name() == action)?,
            broker: broker.parse().ok()?,
            stream,
        })
    }

    /// Sends the response and closes the connection.
    pub(super) fn respond(self, outcome: Result<String, String>) {
        let text = match outcome {
            Ok(text) => format!("ok {text}"),
            Err(text) => format!("error {text}"),
        };
        // A response fits in the socket's buffer, so this fails only if the client has left.
        let _ = rustix::io::write(&self.stream, text.as_bytes());
    }
}

/// Receives the requests for one cluster. Its directory is removed on drop.
pub(super) struct ControlListener {
    listener: UnixListener,
    reading: FuturesUnordered<LocalBoxFuture<'static, Option<ControlRequest>>>,
    directory: PathBuf,
}

impl ControlListener {
    /// Creates the socket of the cluster whose first Kafka port is `port`.
    pub(super) fn bind(port: u16) -> io::Result<Self> {
        let name = format!("{DIRECTORY_PREFIX}{port}-{:08x}", rand::random::<u32>());
        let directory = std::env::temp_dir().join(name);
        fs::DirBuilder::new().mode(0o700).create(&directory)?;
        match File::open(&directory)
            .and_then(|open| UnixListener::bind(socket_path(&open, &directory)))
        {
            Ok(listener) => Ok(Self {
                listener,
                reading: FuturesUnordered::new(),
                directory,
            }),
            Err(error) => {
                let _ = fs::remove_dir(&directory);
                Err(error)
            }
        }
    }

    /// Waits for the next request. This method is cancel safe.
    pub(super) async fn request(&mut self) -> ControlRequest {
        loop {
            tokio::select! {
                biased;
                Some(read) = self.reading.next() => if let Some(request) = read {
                    return request;
                },
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) if is_same_user(&stream) => {
                        self.reading.push(Box::pin(ControlRequest::read(stream)));
                    }
                    Ok(_) => {}
                    Err(_) => sleep(ACCEPT_PAUSE).await,
                },
            }
        }
    }
}

impl Drop for ControlListener {
    fn drop(&mut self) {
        // A directory that is left behind is harmless: nothing listens on its socket.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// The clusters that were found in the temporary directory.
#[derive(Default)]
pub(super) struct FoundClusters {
    /// This user's running clusters, each with its first Kafka port.
    pub(super) own: Vec<(u16, UnixStream)>,
    /// The ports of other users' clusters. They are never contacted, so they may have ended.
    pub(super) foreign: Vec<u16>,
}

/// Connects to all running clusters of this user.
pub(super) async fn find_clusters() -> io::Result<FoundClusters> {
    let mut found = FoundClusters::default();
    for entry in fs::read_dir(std::env::temp_dir())?.flatten() {
        let Some(port) = port_of(&entry.path()) else {
            continue;
        };
        // `DirEntry::metadata` does not follow a symbolic link.
        let Some(metadata) = entry.metadata().ok().filter(fs::Metadata::is_dir) else {
            continue;
        };
        if metadata.uid() != geteuid().as_raw() {
            found.foreign.push(port);
        } else if let Ok(directory) = File::open(entry.path())
            && let Ok(stream) = UnixStream::connect(socket_path(&directory, &entry.path())).await
            && is_same_user(&stream)
        {
            found.own.push((port, stream));
        }
    }
    found.own.sort_by_key(|(port, _)| *port);
    Ok(found)
}

fn port_of(directory: &Path) -> Option<u16> {
    let name = directory.file_name()?.to_str()?;
    let (port, _) = name.strip_prefix(DIRECTORY_PREFIX)?.split_once('-')?;
    port.parse().ok()
}

/// Names the socket through its open directory, because the path of a socket is limited to 107
/// bytes and TMPDIR may be longer.
fn socket_path(directory: &File, path: &Path) -> PathBuf {
    ottla_base::platform::short_path(directory, path).join(SOCKET)
}

fn is_same_user(stream: &UnixStream) -> bool {
    let peer = stream.peer_cred();
    peer.is_ok_and(|peer| peer.uid() == geteuid().as_raw())
}
