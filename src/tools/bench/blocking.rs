//! A blocking connection outside the tokio runtime, on which one thread writes while another reads.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;

use ottla_base::sync::Mutex;
use ottla_cli_common::connect::Failure;
use ottla_client::Stream;
use rustls::ClientConnection;

/// The number of bytes that rustls reads at a time.
const READ_BYTES: usize = 4096;

/// One thread's half of a blocking connection.
pub(super) struct BlockingStream {
    socket: TcpStream,
    /// The TLS state. This lock is never held during blocking socket I/O.
    tls: Option<Arc<Mutex<ClientConnection>>>,
    /// Buffered ciphertext. The reader keeps bytes here that rustls has not consumed yet, and the
    /// writer keeps the bytes being sent.
    encrypted: Vec<u8>,
}

impl BlockingStream {
    /// Detaches a stream from the tokio runtime and makes it blocking.
    pub(super) fn new(stream: Stream) -> Result<Self, Failure> {
        let (socket, tls, encrypted) = match stream {
            Stream::Plain(socket) => (socket, None, Vec::new()),
            Stream::Tls(stream) => {
                let (socket, tls) = stream.into_inner();
                let unread = socket.buffer().to_vec();
                (socket.into_inner(), Some(Arc::new(Mutex::new(tls))), unread)
            }
        };
        let socket = socket
            .into_std()
            .and_then(|socket| socket.set_nonblocking(false).map(|()| socket));
        Ok(Self {
            socket: socket.map_err(|source| Failure::Io {
                what: "setting up a connection",
                source,
            })?,
            tls,
            encrypted,
        })
    }

    /// Splits off the read half. After this call, `self` must be used only for writing.
    pub(super) fn reader(&mut self) -> io::Result<Self> {
        Ok(Self {
            socket: self.socket.try_clone()?,
            tls: self.tls.clone(),
            encrypted: std::mem::take(&mut self.encrypted),
        })
    }

    pub(super) fn shutdown(&self) -> io::Result<()> {
        self.socket.shutdown(Shutdown::Both)
    }
}

impl Read for BlockingStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else {
            return self.socket.read(into);
        };
        loop {
            let decrypted = tls.lock().reader().read(into);
            match decrypted {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }

            if self.encrypted.is_empty() {
                let mut bytes = [0; READ_BYTES];
                match self.socket.read(&mut bytes)? {
                    0 => return Ok(0),
                    read => self.encrypted.extend_from_slice(&bytes[..read]),
                }
            }

            let mut tls = tls.lock();
            let taken = tls.read_tls(&mut &self.encrypted[..])?;
            self.encrypted.drain(..taken);
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

impl Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else {
            return self.socket.write(bytes);
        };
        self.encrypted.clear();
        let mut tls = tls.lock();
        let taken = tls.writer().write(bytes)?;
        while tls.wants_write() {
            tls.write_tls(&mut self.encrypted)?;
        }
        drop(tls);
        self.socket.write_all(&self.encrypted).map(|()| taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}
