//! TLS: certificates from PEM files, and handshakes on connections of the network seam.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::reloaded::{self, Reloaded};
use super::subject;
use crate::config::{ClientCertificates, Config, PeerTls, Tls, lenient};
use crate::net::{Connection, PeerClosed};

/// The names of the files in `tls.dir`: the certificate, its key, and the authority.
pub const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];
/// The first byte of every TLS connection.
const HANDSHAKE: u8 = 0x16;
/// rustls reads 4 KiB at a time: without a buffer before it, each is a system call.
const READ_BYTES: usize = 64 << 10;

type Chain = Vec<CertificateDer<'static>>;

/// What is made of this broker's certificate files.
pub(super) struct Certificates {
    anonymous: Arc<ServerConfig>,
    /// `None` if no listener asks for certificates, and brokers speak no TLS.
    mutual: Option<Mutual>,
    /// When the certificate expires, in seconds since the Unix epoch.
    pub(super) expiry: i64,
}

struct Mutual {
    wanted: Arc<ServerConfig>,
    required: Arc<ServerConfig>,
    to_brokers: Arc<ClientConfig>,
}

impl Certificates {
    /// Reads the files that the configuration names, if any. Blocks.
    pub(super) fn open(config: &Config) -> Result<Option<Reloaded<Self>>, String> {
        let [Some(cert), Some(key), ca] = files(&config.tls) else { return Ok(None) };
        let broker_name = (config.peer_tls() != PeerTls::Off).then(|| server_name(&config.cluster.tls_name));
        let broker_name = broker_name.transpose().map_err(|why| format!("cluster.tls_name: {why}"))?;
        let asks = config.kafka.all_listeners().iter().any(|it| it.client_certificates != ClientCertificates::None);
        let ca = ca.filter(|_| asks || broker_name.is_some());
        let paths: Vec<PathBuf> = [cert, key].into_iter().chain(ca).collect();
        Reloaded::open("tls", paths.clone(), move |files| Self::parse(&paths, files, broker_name.as_ref())).map(Some)
    }

    fn parse(paths: &[PathBuf], files: &[Vec<u8>], broker_name: Option<&ServerName<'_>>) -> Result<Self, String> {
        let (chain, key) = (parse_chain(&paths[0], &files[0])?, parse_key(&paths[1], &files[1])?);
        let (cert_path, key_path) = (paths[0].display(), paths[1].display());
        let expiry = subject::expiry(&chain[0]).ok_or_else(|| format!("{cert_path} has a broken certificate"))?;
        let server = |clients: Arc<dyn ClientCertVerifier>| {
            let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
            let made = builder
                .and_then(|it| it.with_client_cert_verifier(clients).with_single_cert(chain.clone(), key.clone_key()));
            let mut made = made.map_err(|error| format!("{key_path} is no usable key of {cert_path}: {error}"))?;
            made.ignore_client_order = true;
            // A resumed session would outlast the end of its client's certificate.
            made.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
            made.send_tls13_tickets = 0;
            Ok::<_, String>(Arc::new(made))
        };
        let anonymous = server(WebPkiClientVerifier::no_client_auth())?;
        let Some(ca) = files.get(2) else { return Ok(Self { anonymous, mutual: None, expiry }) };
        let roots = Arc::new(parse_roots(&paths[2], ca)?);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let required = clients.clone().build().map_err(|error| error.to_string())?;
        if let Some(name) = broker_name {
            check_as_broker(&chain, &roots, &*required, name).map_err(|why| {
                format!("other brokers would refuse {cert_path}: {why}. They need one that {} has signed, for servers and for clients, and for the name in cluster.tls_name", paths[2].display())
            })?;
        }
        let mutual = Mutual {
            wanted: server(clients.allow_unauthenticated().build().map_err(|error| error.to_string())?)?,
            required: server(required)?,
            to_brokers: client(roots, Some((chain.clone(), key.clone_key())))?,
        };
        Ok(Self { anonymous, mutual: Some(mutual), expiry })
    }

    /// How to take a connection. Without an authority no client could be checked, so none is taken that would have to be.
    pub(super) fn server(&self, clients: ClientCertificates) -> io::Result<Arc<ServerConfig>> {
        Ok(Arc::clone(match clients {
            ClientCertificates::None => &self.anonymous,
            ClientCertificates::Wanted => &self.mutual()?.wanted,
            ClientCertificates::Required => &self.mutual()?.required,
        }))
    }

    pub(super) fn to_brokers(&self) -> io::Result<Arc<ClientConfig>> {
        Ok(Arc::clone(&self.mutual()?.to_brokers))
    }

    fn mutual(&self) -> io::Result<&Mutual> {
        self.mutual.as_ref().ok_or_else(|| io::Error::other("tls.ca is not set"))
    }
}

/// The files that a configuration names, in the order of [`FILES`].
pub(crate) fn files(tls: &Tls) -> [Option<PathBuf>; 3] {
    let path = |named: &Option<PathBuf>, name| named.clone().or_else(|| Some(tls.dir.as_ref()?.join(name)));
    [path(&tls.cert, FILES[0]), path(&tls.key, FILES[1]), path(&tls.ca, FILES[2])]
}

/// When each certificate of a file expires, in seconds since the Unix epoch. Blocks.
pub(crate) fn expiries(path: &Path) -> Result<Vec<i64>, String> {
    let all = parse_chain(path, &reloaded::read(path)?)?.iter().map(|it| subject::expiry(it)).collect::<Option<_>>();
    all.ok_or_else(|| format!("{} has a broken certificate", path.display()))
}

fn check_as_broker(
    chain: &Chain,
    roots: &Arc<RootCertStore>,
    as_client: &dyn ClientCertVerifier,
    name: &ServerName<'_>,
) -> Result<(), String> {
    let as_server = WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), provider()).build();
    let (as_server, now) = (as_server.map_err(|error| error.to_string())?, UnixTime::now());
    as_server.verify_server_cert(&chain[0], &chain[1..], name, &[], now).map_err(|error| error.to_string())?;
    as_client.verify_client_cert(&chain[0], &chain[1..], now).map(drop).map_err(|error| error.to_string())
}

fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "it has no post-quantum key exchange, which `docs/security.md` says")]
    let mut provider = rustls::crypto::ring::default_provider();
    // The fastest that all clients have comes first.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// The text of a PEM file, however an editor has saved it.
fn pem(path: &Path, bytes: &[u8]) -> Result<String, String> {
    let text = lenient::decode(bytes).ok().filter(|text| text.contains("-----BEGIN"));
    let text = text
        .ok_or_else(|| format!("{} is no PEM file: convert a keystore with `openssl pkcs12 -nodes`", path.display()))?;
    Ok(text.lines().map(str::trim).collect::<Vec<_>>().join("\n") + "\n")
}

fn parse_chain(path: &Path, bytes: &[u8]) -> Result<Chain, String> {
    match CertificateDer::pem_slice_iter(pem(path, bytes)?.as_bytes()).collect::<Result<Chain, _>>() {
        Ok(chain) if chain.is_empty() => Err(format!("{} has no certificate", path.display())),
        Ok(chain) => Ok(chain),
        // The error may quote the file, which may hold the key, too.
        Err(_) => Err(format!("{} is broken, or cut short", path.display())),
    }
}

fn parse_key(path: &Path, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = pem(path, bytes)?;
    if text.contains("ENCRYPTED PRIVATE KEY") || text.contains("4,ENCRYPTED") {
        return Err(format!("{} is encrypted: write it without its password with `openssl pkey`", path.display()));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| format!("{} has no private key", path.display()))
}

fn parse_roots(path: &Path, bytes: &[u8]) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    match roots.add_parsable_certificates(parse_chain(path, bytes)?) {
        (0, _) => Err(format!("{} has no valid certificate", path.display())),
        _ => Ok(roots),
    }
}

fn client(
    roots: Arc<RootCertStore>,
    own: Option<(Chain, PrivateKeyDer<'static>)>,
) -> Result<Arc<ClientConfig>, String> {
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?.with_root_certificates(roots);
    Ok(Arc::new(match own {
        Some((chain, key)) => builder
            .with_client_auth_cert(chain, key)
            .map_err(|error| format!("the key is not the certificate's: {error}"))?,
        None => builder.with_no_client_auth(),
    }))
}

/// How a client connects: it trusts the authorities in `ca`, or else the system's, and shows a certificate with its key
/// if it has one. Blocks.
///
/// # Errors
/// Which file cannot be used, and why.
pub fn client_config(ca: Option<&Path>, own: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, String> {
    let roots = match ca {
        Some(ca) => parse_roots(ca, &reloaded::read(ca)?)?,
        None => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        }
    };
    let read = |(cert, key): (&Path, &Path)| {
        Ok::<_, String>((parse_chain(cert, &reloaded::read(cert)?)?, parse_key(key, &reloaded::read(key)?)?))
    };
    client(Arc::new(roots), own.map(read).transpose()?)
}

/// A host as certificates name it.
///
/// # Errors
/// If it is no DNS name and no address.
pub fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(host.to_owned()).map_err(|_| format!("{host:?} is no DNS name and no IP address"))
}

/// Waits for a connection's first byte, and leaves it to be read. Returns whether it begins a TLS handshake.
pub(super) async fn begins_with_tls(connection: Connection) -> io::Result<(Connection, bool)> {
    let mut reader = BufReader::with_capacity(READ_BYTES, connection.reader);
    let is_tls = *reader.fill_buf().await?.first().ok_or(io::ErrorKind::UnexpectedEof)? == HANDSHAKE;
    Ok((Connection { reader: Box::new(reader), ..connection }, is_tls))
}

/// Takes a connection that [`begins_with_tls`]. Returns the client's certificate too, which is valid.
pub(super) async fn accept(
    config: Arc<ServerConfig>,
    connection: Connection,
) -> io::Result<(Connection, Option<CertificateDer<'static>>)> {
    let Connection { reader, writer, peer, probe } = connection;
    let stream = Box::pin(TlsAcceptor::from(config).accept(tokio::io::join(reader, writer))).await?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
    Ok((split(stream, peer, probe), certificate))
}

/// Begins TLS with a server that has to have a certificate for `name`. What is written must be flushed.
///
/// # Errors
/// Those of the connection; `InvalidData` if the handshake fails.
pub async fn connect(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    connection: Connection,
) -> io::Result<Connection> {
    let Connection { reader, writer, peer, probe } = connection;
    let both = tokio::io::join(BufReader::with_capacity(READ_BYTES, reader), writer);
    Ok(split(Box::pin(TlsConnector::from(config).connect(name, both)).await?, peer, probe))
}

fn split(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    peer: SocketAddr,
    probe: Option<PeerClosed>,
) -> Connection {
    let (reader, writer) = tokio::io::split(stream);
    Connection { reader: Box::new(reader), writer: Box::new(writer), peer, probe }
}
