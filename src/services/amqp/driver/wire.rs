//! Moves bytes between a socket and the protocol.

use crate::protocol::Protocol;
use ottla_net::Connection;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout};

pub(super) const READ_BYTES: usize = 64 << 10;

/// How long a peer may take to read the last frames.
const LINGER: Duration = Duration::from_secs(2);

/// The socket, and when it was last used.
pub(super) struct Wire {
    pub(super) connection: Connection,
    pub(super) has_ended: bool,
    pub(super) is_broken: bool,
    pub(super) needs_flush: bool,
    pub(super) heard: Instant,
    pub(super) spoke: Instant,
}

impl Wire {
    /// Returns whether anything was read.
    pub(super) fn read(&mut self, task: &mut Context<'_>, protocol: &mut Protocol) -> bool {
        if self.has_ended || !protocol.needs_input() {
            return false;
        }
        let mut bytes = [std::mem::MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut bytes);
        if Pin::new(&mut self.connection.reader)
            .poll_read(task, &mut buffer)
            .is_pending()
        {
            return false;
        }
        protocol.receive(buffer.filled());
        (self.has_ended, self.heard) = (buffer.filled().is_empty(), Instant::now());
        true
    }

    /// Returns whether anything was written. After an error, what the peer has sent is still read.
    pub(super) fn write(&mut self, task: &mut Context<'_>, protocol: &mut Protocol) -> bool {
        let (mut writer, output) = (Pin::new(&mut self.connection.writer), protocol.output());
        if output.is_empty() {
            self.needs_flush = self.needs_flush && writer.poll_flush(task).is_pending();
            return false;
        }
        let written = match self.is_broken {
            true => Poll::Ready(Ok(0)),
            false => writer.as_mut().poll_write(task, output),
        };
        let bytes = match written {
            Poll::Pending => return false,
            Poll::Ready(Ok(bytes @ 1..)) => bytes,
            Poll::Ready(_) => {
                self.is_broken = true;
                output.len()
            }
        };
        protocol.consume_output(bytes);
        (self.needs_flush, self.spoke) = (true, Instant::now());
        true
    }
}

/// Sends the last frames. It reads on, because unread input would reset the connection.
pub(super) async fn hang_up(
    Connection {
        mut reader,
        mut writer,
        ..
    }: Connection,
    last: Vec<u8>,
) {
    let close = async {
        writer.write_all(&last).await?;
        writer.shutdown().await?;
        tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
    };
    drop(timeout(LINGER, close).await);
}
