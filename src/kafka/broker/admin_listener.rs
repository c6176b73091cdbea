//! Adapts the broker's listener to axum, and limits the number of connections to the admin port.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::Fuse;
use ottla_net::{Listener, Reader, Writer};
use tokio::io::{AsyncRead, AsyncWrite, Join, ReadBuf};
use tokio::sync::oneshot;

/// The maximum number of admin connections, each of which uses a spare file descriptor. At the
/// limit, a new connection closes the oldest one, so idle clients can neither block health probes
/// nor use up the descriptors needed for log files.
const CONNECTIONS_MAX: usize = 100;

pub(super) struct AdminListener {
    listener: Box<dyn Listener>,
    /// One sender per open connection, oldest first. Sending closes the connection.
    open: VecDeque<oneshot::Sender<()>>,
}

impl AdminListener {
    pub(super) fn new(listener: Box<dyn Listener>) -> Self {
        Self {
            listener,
            open: VecDeque::new(),
        }
    }
}

impl axum::serve::Listener for AdminListener {
    type Io = ClosableConnection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (ClosableConnection, SocketAddr) {
        let connection = loop {
            match self.listener.accept().await {
                Ok(connection) => break connection,
                Err(error) => {
                    tracing::warn!(%error, "could not accept an admin connection");
                    tokio::time::sleep(ottla_server::ACCEPT_BACKOFF).await;
                }
            }
        };
        self.open.retain(|end| !end.is_closed());
        if self.open.len() >= CONNECTIONS_MAX
            && let Some(oldest) = self.open.pop_front()
        {
            let _ = oldest.send(());
        }
        let (end, ended) = oneshot::channel();
        self.open.push_back(end);
        let stream = Some(tokio::io::join(connection.reader, connection.writer));
        (
            ClosableConnection {
                stream,
                ended: ended.fuse(),
            },
            connection.peer,
        )
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.listener.local_addr())
    }
}

/// A connection that the listener can close. Dropping the listener does not close it, so an
/// in-flight request still gets its response.
pub(super) struct ClosableConnection {
    stream: Option<Join<Reader, Writer>>,
    ended: Fuse<oneshot::Receiver<()>>,
}

impl ClosableConnection {
    fn stream(&mut self, task: &mut Context<'_>) -> io::Result<Pin<&mut Join<Reader, Writer>>> {
        if self.ended.poll_unpin(task) == Poll::Ready(Ok(())) {
            self.stream = None;
        }
        self.stream
            .as_mut()
            .map(Pin::new)
            .ok_or_else(|| io::ErrorKind::ConnectionAborted.into())
    }
}

impl AsyncRead for ClosableConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream(task)?.poll_read(task, into)
    }
}

impl AsyncWrite for ClosableConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream(task)?.poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(task)?.poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(task)?.poll_shutdown(task)
    }
}
