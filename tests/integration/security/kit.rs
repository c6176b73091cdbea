//! Client helpers for TLS and SASL.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use ottla_net::{Network as _, TokioNetwork};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use ottla_security::{ADMIN, scram, tls};
use ottla_state::access::ScramHash;
use rustls::ClientConfig;
use tokio::runtime::Runtime;

use crate::support::client::Client;
use crate::support::connection::Reply;

/// The name in the broker's certificate.
pub const HOST: &str = "localhost";
pub const ADMIN_PASSWORD: &str = "the-administrator's-password";
const PATIENCE: Duration = Duration::from_secs(60);

pub static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
});

/// The session lifetime in milliseconds, or the error returned to the client.
pub type Login = Result<i64, String>;

/// Polls `ask` until it returns a value.
pub fn until<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(
            began.elapsed() < PATIENCE,
            "it never came about that {what}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Performs the TLS handshake and returns a client whose traffic a task forwards over that
/// connection.
pub fn through_tls(
    broker: SocketAddr,
    config: Arc<ClientConfig>,
    host: &str,
) -> io::Result<Client> {
    let far = RUNTIME.block_on(async {
        let connection = TokioNetwork.connect(&broker.to_string()).await?;
        tls::connect(config, tls::server_name(host).unwrap(), connection).await
    })?;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::connect(listener.local_addr().unwrap());
    let (near, _) = listener.accept().unwrap();
    near.set_nodelay(true).unwrap();
    near.set_nonblocking(true).unwrap();
    RUNTIME.spawn(async move {
        let mut near = tokio::net::TcpStream::from_std(near).unwrap();
        tokio::io::copy_bidirectional(&mut near, &mut tokio::io::join(far.reader, far.writer)).await
    });
    Ok(client)
}

pub fn begin(client: &mut Client, mechanism: &str) {
    assert_eq!(
        client
            .ask(&SaslHandshakeRequest {
                mechanism: mechanism.into()
            })
            .error_code,
        ErrorCode::NONE
    );
}

pub fn message(text: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest {
        auth_bytes: text.to_owned().into(),
    }
}

/// Sends one SASL message. A rejection must close the connection.
pub fn say(client: &mut Client, text: &str) -> Result<SaslAuthenticateResponse, String> {
    let response = client.ask(&message(text));
    if !response.error_code.is_error() {
        return Ok(response);
    }
    assert_eq!(response.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
    assert_closed(client);
    Err(response.error_message.unwrap().to_string())
}

pub fn said(response: &SaslAuthenticateResponse) -> &str {
    std::str::from_utf8(&response.auth_bytes).unwrap()
}

pub fn plain(client: &mut Client, user: &str, password: &str) -> Login {
    begin(client, "PLAIN");
    say(client, &format!("\0{user}\0{password}")).map(|done| done.session_lifetime_ms)
}

pub fn by_scram(client: &mut Client, hash: ScramHash, user: &str, password: &str) -> Login {
    begin(client, hash.name());
    let exchange = scram::Client::new(hash, user, scram::nonce());
    let (proof, expected) = exchange
        .answer(password, said(&say(client, &exchange.first())?))
        .unwrap();
    let done = say(client, &proof)?;
    assert_eq!(said(&done), expected, "the broker proves itself, too");
    Ok(done.session_lifetime_ms)
}

pub fn bearer_message(token: &str) -> String {
    format!("n,,\x01auth=Bearer {token}\x01\x01")
}

pub fn bearer(client: &mut Client, token: &str) -> Login {
    begin(client, "OAUTHBEARER");
    match say(client, &bearer_message(token))? {
        done if done.auth_bytes.is_empty() => Ok(done.session_lifetime_ms),
        // The client acknowledges the error (RFC 7628).
        _ => Err(say(client, "\x01").unwrap_err()),
    }
}

/// The password that [`crate::security::requests::add_user`] gives a user.
pub fn password(user: &str) -> String {
    format!("the-password-of-{user}")
}

pub fn user(broker: SocketAddr, name: &str) -> Client {
    let mut client = Client::connect(broker);
    plain(&mut client, name, &password(name)).unwrap();
    client
}

pub fn admin(broker: SocketAddr) -> Client {
    as_admin(Client::connect(broker))
}

pub fn as_admin(mut client: Client) -> Client {
    plain(&mut client, ADMIN, ADMIN_PASSWORD).unwrap();
    client
}

#[track_caller]
pub fn assert_closed(client: &mut Client) {
    assert_eq!(client.connection.receive(), Reply::Closed);
}
