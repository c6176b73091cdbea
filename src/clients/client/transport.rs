//! The byte stream of a connection: a socket, or whatever a [`Network`] provides.

use std::pin::Pin;
use std::sync::Arc;
use std::{fmt, io};

use ottla_net::Network;
use sync_wrapper::SyncWrapper;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::credentials::Credentials;
use crate::stream::{Stream, handshake};

/// How a broker reaches another cluster.
#[derive(Clone)]
pub struct RemoteCluster {
    /// The network through which it dials.
    pub network: Arc<dyn Network>,
    /// The cluster id that every broker must report, if it is known.
    pub cluster_id: Option<String>,
}

impl fmt::Debug for RemoteCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RemoteCluster({:?})", self.cluster_id)
    }
}

pub(crate) trait Io: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Io for T {}

pub(crate) enum Transport {
    Socket(Stream),
    Network(SyncWrapper<Pin<Box<dyn Io>>>),
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl Transport {
    pub(crate) async fn dial(address: &str, remote: Option<&RemoteCluster>) -> io::Result<Self> {
        if let Some(remote) = remote {
            let it = remote.network.connect(address).await?;
            return Ok(Self::Network(SyncWrapper::new(Box::pin(tokio::io::join(
                it.reader, it.writer,
            )))));
        }
        let socket = ottla_net::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Self::Socket(Stream::Plain(socket)))
    }

    /// Performs the TLS handshake, if the credentials ask for one.
    pub(crate) async fn secure(self, credentials: &Credentials, address: &str) -> io::Result<Self> {
        Ok(match (self, credentials.tls.clone()) {
            (Self::Socket(Stream::Plain(socket)), Some(tls)) => Self::Socket(Stream::Tls(
                Box::new(handshake(tls, address, socket).await?),
            )),
            (Self::Network(io), Some(tls)) => {
                let io = io.into_inner();
                Self::Network(SyncWrapper::new(Box::pin(
                    handshake(tls, address, io).await?,
                )))
            }
            (unchanged, _) => unchanged,
        })
    }

    pub(crate) fn io(&mut self) -> Pin<&mut (dyn Io + 'static)> {
        match self {
            Self::Socket(stream) => Pin::<&mut Stream>::new(stream),
            Self::Network(io) => io.get_mut().as_mut(),
        }
    }

    pub(crate) fn split(self) -> (ottla_net::Reader, ottla_net::Writer) {
        let (reader, writer) = tokio::io::split(match self {
            Self::Socket(stream) => Box::pin(stream),
            Self::Network(io) => io.into_inner(),
        });
        (Box::new(reader), Box::new(writer))
    }

    pub(crate) fn into_socket(self) -> Stream {
        match self {
            Self::Socket(stream) => stream,
            Self::Network(_) => {
                unreachable!("connections to a remote cluster are never taken apart")
            }
        }
    }
}
