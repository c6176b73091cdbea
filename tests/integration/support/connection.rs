//! A raw connection that reports a close or a timeout as an ordinary result.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;

/// The outcome of waiting for a response.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    /// A frame, without its size.
    Frame(Bytes),
    /// The broker has closed the connection.
    Closed,
    /// The broker has not answered in time.
    Silence,
}

pub struct Connection(TcpStream);

impl Connection {
    /// Connects with a read timeout of `patience`.
    pub fn open(address: SocketAddr, patience: Duration) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(patience)).unwrap();
        stream.set_write_timeout(Some(patience)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(stream)
    }

    /// Returns the underlying socket.
    pub fn stream(&self) -> &TcpStream {
        &self.0
    }

    /// The connection's name in the broker's log.
    pub fn name(&self) -> String {
        self.0.local_addr().unwrap().to_string()
    }

    /// Sends as many bytes as the broker accepts. If the broker has closed the connection, the next
    /// receive reports it.
    pub fn send(&mut self, bytes: &[u8]) -> &mut Self {
        match self.0.write_all(bytes) {
            Err(error) if !is_gone(&error) && !is_late(&error) => panic!("{error}"),
            _ => self,
        }
    }

    /// Waits for the next frame.
    pub fn receive(&mut self) -> Reply {
        let mut size = [0; 4];
        match self.0.read_exact(&mut size) {
            Err(error) if is_gone(&error) => return Reply::Closed,
            Err(error) if is_late(&error) => return Reply::Silence,
            read => read.expect("an answer or the connection's end"),
        }
        let mut frame = vec![0; usize::try_from(i32::from_be_bytes(size)).unwrap()];
        self.0.read_exact(&mut frame).expect("a whole frame");
        Reply::Frame(frame.into())
    }

    /// Closes the sending side only.
    pub fn half_close(&mut self) -> &mut Self {
        // The broker may have closed the connection already.
        let _ = self.0.shutdown(Shutdown::Write);
        self
    }

    /// Returns all that comes until the broker closes or resets the connection.
    pub fn read_to_close(&mut self) -> Vec<u8> {
        let mut got = Vec::new();
        match self.0.read_to_end(&mut got) {
            Err(error) if error.kind() != ErrorKind::ConnectionReset => {
                panic!("not closed: {error}")
            }
            _ => got,
        }
    }
}

fn is_gone(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe
    )
}

fn is_late(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
