//! Lets any thread end a listener's connections, while the tasks that serve them are blocked.

use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use ottla_base::sync::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::tcp::OwnedReadHalf;

/// The connections that a listener has accepted.
#[derive(Default)]
pub struct Accepted(Mutex<Vec<Weak<Mutex<OwnedReadHalf>>>>);

/// The reader is shared, because a write from a mapped file may block.
pub(crate) struct SharedReader(Arc<Mutex<OwnedReadHalf>>);

impl AsyncRead for SharedReader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(context, buffer)
    }
}

impl Accepted {
    pub(crate) fn add(&self, reader: OwnedReadHalf) -> SharedReader {
        let (reader, mut all) = (Arc::new(Mutex::new(reader)), self.0.lock());
        if all.len() == all.capacity() {
            all.retain(|it| it.strong_count() > 0);
            let open = all.len();
            all.reserve(open);
        }
        all.push(Arc::downgrade(&reader));
        SharedReader(reader)
    }

    /// Makes every client see the end of its connection.
    pub fn disconnect(&self) {
        let all = std::mem::take(&mut *self.0.lock());
        for reader in all.iter().filter_map(Weak::upgrade) {
            let socket = reader.lock().as_ref().as_fd().try_clone_to_owned();
            // After a failure, the client waits for its own timeout.
            drop(socket.and_then(|it| TcpStream::from(it).shutdown(Shutdown::Write)));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use crate::{Network, TokioNetwork};

    #[tokio::test]
    async fn a_client_is_disconnected_although_nothing_polls_its_connection() {
        let listener = TokioNetwork.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().to_string();
        let mut client = TokioNetwork.connect(&address).await.unwrap();
        let _blocked = listener.accept().await.unwrap();
        listener.accepted().unwrap().disconnect();
        assert_eq!(client.reader.read(&mut [0]).await.unwrap(), 0);
    }
}
