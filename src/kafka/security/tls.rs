//! TLS client configurations, and TLS handshakes over a `Connection`.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use ottla_config::{CertificateFiles, Config, Tls, reloaded};
use ottla_net::{Connection, PeerClosed, tls_error};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CipherSuite, ClientConfig, ServerConfig};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::identity::Identity;
use crate::trust::{ServerCheck, ServerVerifier, TrustStore};
use crate::x509::CommonNameFallback;
use crate::{pem, x509};

/// The file names in `tls.dir`: the certificate, its private key and the CA certificate.
pub const FILES: [&str; 3] = Tls::FILES;
/// The first byte of every TLS connection.
const HANDSHAKE: u8 = 0x16;
/// The read buffer size. rustls reads 4 KiB at a time, so without a buffer each of those reads
/// would be a system call.
const READ_BYTES: usize = 64 << 10;

/// Returns the expiry time of each certificate in a file, in seconds since the Unix epoch. Performs
/// blocking I/O.
pub fn expiries(path: &Path) -> Result<Vec<i64>, String> {
    let all = parse_trusted(
        path,
        &reloaded::read(path)?,
        &[pem::SERVER_AUTH, pem::CLIENT_AUTH],
    )?;
    let all: Option<_> = all
        .iter()
        .map(|der| Some(x509::expiry(&x509::parse(der)?)))
        .collect();
    all.ok_or_else(|| format!("{} contains a malformed certificate", path.display()))
}

/// Returns whether clients accept the first certificate in a file for a host name. Performs blocking I/O.
pub fn is_valid_for(path: &Path, host: &str) -> Result<bool, String> {
    let chain = parse_trusted(
        path,
        &reloaded::read(path)?,
        &[pem::SERVER_AUTH, pem::CLIENT_AUTH],
    )?;
    let (name, first) = (server_name(host)?, chain.first());
    let parsed = first.and_then(|it| rustls::server::ParsedCertificate::try_from(it).ok());
    Ok(parsed.is_some_and(|it| rustls::client::verify_server_name(&it, &name).is_ok()))
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, as documented in \
                  `docs/guides/security.md`"
    )]
    let mut provider = rustls::crypto::ring::default_provider();
    // Prefer the fastest cipher suite that all clients support.
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// Returns the certificates in a trust store that can be parsed. Fails if there are none.
pub(super) fn parse_trusted(
    path: &Path,
    bytes: &[u8],
    usages: &[&str],
) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut all = pem::certificates_for(path, bytes, usages)?;
    all.retain(|der| x509::parse(der).is_some());
    if all.is_empty() {
        Err(format!("{} has no valid certificate", path.display()))
    } else {
        Ok(all)
    }
}

/// Reads a trust store for verifying servers.
fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    parse_trusted(path, &reloaded::read(path)?, &[pem::SERVER_AUTH])
}

fn read_identity((cert, key): (&Path, &Path)) -> Result<Identity, String> {
    Identity::parse(
        (cert, &reloaded::read(cert)?),
        (key, &reloaded::read(key)?),
        &provider(),
    )
}

fn system_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

pub(super) fn trust_store(listed: Vec<CertificateDer<'static>>) -> Arc<TrustStore> {
    Arc::new(TrustStore::new(
        listed,
        provider().signature_verification_algorithms,
    ))
}

pub(super) fn client(
    verifier: ServerVerifier,
    own: Option<&Identity>,
) -> Result<Arc<ClientConfig>, String> {
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    Ok(Arc::new(match own {
        Some(own) => builder.with_client_cert_resolver(own.resolver()),
        None => builder.with_no_client_auth(),
    }))
}

/// Builds a TLS client configuration that trusts the certificates in `ca`, or the system trust
/// store if `ca` is `None`. `own` is an optional client certificate and its key. Performs blocking
/// I/O.
///
/// # Errors
/// Returns a message with the file that cannot be used, and the reason.
pub fn client_config(
    ca: Option<&Path>,
    own: Option<(&Path, &Path)>,
) -> Result<Arc<ClientConfig>, String> {
    profile_config(ca, own, true)
}

/// Builds a configuration like [`client_config`] for a client profile, which may disable host name
/// verification.
pub fn profile_config(
    ca: Option<&Path>,
    own: Option<(&Path, &Path)>,
    checks_host: bool,
) -> Result<Arc<ClientConfig>, String> {
    let trust = trust_store(ca.map_or_else(|| Ok(system_certificates()), read_certificates)?);
    // Public CAs do not validate a CN as a host name.
    let common_name = if ca.is_some() {
        CommonNameFallback::Always
    } else {
        CommonNameFallback::Never
    };
    let check = if checks_host {
        ServerCheck::Full(common_name)
    } else {
        ServerCheck::AnyName
    };
    client(
        ServerVerifier {
            trust,
            check,
            own: None,
        },
        own.map(read_identity).transpose()?.as_ref(),
    )
}

/// Builds the TLS configuration that the console and diagnostics use to connect to a port of the
/// local broker, and to the same port of other brokers. `own` is that port's certificate files. If
/// `presents_certificate` is set, the client authenticates with the broker's certificate. Performs
/// blocking I/O.
pub fn local_config(
    config: &Config,
    own: &CertificateFiles,
    presents_certificate: bool,
) -> Result<Arc<ClientConfig>, String> {
    let files = config.tls.files_of(own);
    let ca = files.ca.as_deref().filter(|ca| ca.exists());
    let mut trusted = ca.map(read_certificates).transpose()?.unwrap_or_default();
    // A port's own certificate may be issued by a public CA rather than by the CA that signs client
    // certificates.
    let is_public = ca.is_none() || own.cert.is_some();
    if is_public {
        trusted.extend(system_certificates());
    }

    // Diagnostics may run as a user who cannot read these files.
    let identity = files
        .cert
        .as_deref()
        .zip(files.key.as_deref())
        .map(read_identity);
    let identity = if presents_certificate {
        identity.transpose()?
    } else {
        identity.and_then(Result::ok)
    };
    let chain = identity.as_ref().map(Identity::chain).unwrap_or_default();
    trusted.extend_from_slice(chain);

    let check = ServerCheck::Full(if is_public {
        CommonNameFallback::InV1
    } else {
        CommonNameFallback::Always
    });
    let verifier = ServerVerifier {
        trust: trust_store(trusted),
        check,
        own: chain.first().cloned(),
    };
    client(verifier, identity.as_ref().filter(|_| presents_certificate))
}

/// Builds a client configuration that accepts any server certificate. Use it only for probes, which
/// send no secrets.
pub fn unverified_config() -> Result<Arc<ClientConfig>, String> {
    client(
        ServerVerifier {
            trust: trust_store(Vec::new()),
            check: ServerCheck::AnyCertificate,
            own: None,
        },
        None,
    )
}

/// Parses a host name or IP address into the server name that certificates are verified against.
///
/// # Errors
/// Fails if `host` is neither a DNS name nor an IP address.
pub fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(host.to_owned())
        .map_err(|_| format!("{host:?} is not a DNS name or an IP address"))
}

/// Peeks at a connection's first byte and returns whether that byte starts a TLS handshake.
pub(super) async fn begins_with_tls(connection: Connection) -> io::Result<(Connection, bool)> {
    let mut reader = BufReader::with_capacity(READ_BYTES, connection.reader);
    let is_tls = *reader
        .fill_buf()
        .await?
        .first()
        .ok_or(io::ErrorKind::UnexpectedEof)?
        == HANDSHAKE;
    Ok((
        Connection {
            reader: Box::new(reader),
            ..connection
        },
        is_tls,
    ))
}

/// Performs the server side of the handshake on a connection that [`begins_with_tls`]. Also returns
/// the verified client certificate, if any.
pub(super) async fn accept(
    config: Arc<ServerConfig>,
    connection: Connection,
) -> io::Result<(Connection, Option<CertificateDer<'static>>)> {
    let Connection {
        reader,
        writer,
        peer,
        probe,
    } = connection;
    let accepted =
        Box::pin(TlsAcceptor::from(config).accept(tokio::io::join(reader, writer))).await;
    let stream = accepted.map_err(|error| match tls_error::cause(&error) {
        Some(cause) => io::Error::new(error.kind(), tls_error::explain(cause)),
        None => error,
    })?;
    let certificate = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first)
        .cloned();
    Ok((split(stream, peer, probe), certificate))
}

/// Performs the client side of the handshake and verifies the server's certificate for `name`.
/// Writes to the returned connection must be flushed.
///
/// # Errors
/// Returns the connection's I/O errors, or `InvalidData` if the handshake fails.
pub async fn connect(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    connection: Connection,
) -> io::Result<Connection> {
    let Connection {
        reader,
        writer,
        peer,
        probe,
    } = connection;
    let both = tokio::io::join(BufReader::with_capacity(READ_BYTES, reader), writer);
    Ok(split(
        Box::pin(TlsConnector::from(config).connect(name, both)).await?,
        peer,
        probe,
    ))
}

fn split(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    peer: SocketAddr,
    probe: Option<PeerClosed>,
) -> Connection {
    let (reader, writer) = tokio::io::split(stream);
    Connection {
        reader: Box::new(reader),
        writer: Box::new(writer),
        peer,
        probe,
    }
}
