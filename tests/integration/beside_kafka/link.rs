//! A connection with optional TLS and authentication.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use ottla_protocol::wire::Request;
use ottla_security::tls::server_name;
use rustls::{ClientConfig, ClientConnection, Stream};

use crate::support::connection::{Connection, Reply};

/// The password of each user.
pub fn password(user: &str) -> String {
    format!("{user}-secret")
}

/// Returns the SASL/PLAIN message for a user.
pub fn plain(user: &str) -> String {
    format!("\0{user}\0{}", password(user))
}

/// A listener and the client settings for connecting to it.
#[derive(Clone)]
pub struct Door {
    pub address: SocketAddr,
    pub tls: Option<Arc<ClientConfig>>,
    /// The user to authenticate as with SASL/PLAIN.
    pub user: Option<&'static str>,
}

impl Door {
    /// Returns settings without TLS or authentication.
    pub fn plain(address: SocketAddr) -> Self {
        Self {
            address,
            tls: None,
            user: None,
        }
    }

    pub fn open(&self, patience: Duration) -> Link {
        let name = server_name(&self.address.ip().to_string()).unwrap();
        let tls = self
            .tls
            .clone()
            .map(|config| ClientConnection::new(config, name).unwrap());
        let mut link = Link {
            connection: Connection::open(self.address, patience),
            tls,
        };
        if let Some(user) = self.user {
            assert_eq!(
                link.ask(&SaslHandshakeRequest {
                    mechanism: "PLAIN".into()
                })
                .error_code,
                ErrorCode::NONE
            );
            let answer = link.ask(&SaslAuthenticateRequest {
                auth_bytes: plain(user).into(),
            });
            assert_eq!(
                answer.error_code,
                ErrorCode::NONE,
                "{user}: {:?}",
                answer.error_message
            );
        }
        link
    }
}

pub struct Link {
    connection: Connection,
    tls: Option<ClientConnection>,
}

impl Link {
    pub fn send(&mut self, bytes: &[u8]) {
        match &mut self.tls {
            // If the broker has closed the connection, the next reply says so.
            Some(tls) => _ = Stream::new(tls, &mut self.connection.stream()).write_all(bytes),
            None => _ = self.connection.send(bytes),
        }
    }

    pub fn receive(&mut self) -> Reply {
        let Some(tls) = &mut self.tls else {
            return self.connection.receive();
        };
        let mut socket = self.connection.stream();
        let mut stream = Stream::new(tls, &mut socket);
        let mut read = || -> io::Result<Vec<u8>> {
            let mut size = [0; 4];
            stream.read_exact(&mut size)?;
            let mut frame = vec![0; usize::try_from(i32::from_be_bytes(size)).unwrap()];
            stream.read_exact(&mut frame).map(|()| frame)
        };
        match read() {
            Ok(frame) => Reply::Frame(frame.into()),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Reply::Silence
            }
            Err(_) => Reply::Closed,
        }
    }

    fn ask<R: Request>(&mut self, request: &R) -> R::Response {
        let version = *R::API.spec().versions.end();
        self.send(&encode_request(version, 0, None, request).unwrap().concat());
        match self.receive() {
            Reply::Frame(frame) => decode_response(frame, version).unwrap().1,
            nothing => panic!("no answer to {}: {nothing:?}", R::NAME),
        }
    }
}
