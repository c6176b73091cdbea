//! A secured Kafka or Ottla broker, with a listener of each kind, certificates, a super user and
//! enforced ACLs.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ottla_config::{ClientCertificates, HostPort, Listener, Protocol, Secret};
use ottla_security::ADMIN;
use ottla_security::authority::CertificateAuthority;
use ottla_security::tls::client_config;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::beside_kafka::link::{Door, password};
use crate::beside_kafka::run::{Kind, Peer};
use crate::support::server::Server;

/// The users besides the super user. Kafka has their passwords for PLAIN in its configuration.
pub const USERS: [&str; 4] = ["ann", "stranger", "viewer", "operator"];
/// The clients with a certificate: one issued by the broker's CA, and one by another CA.
pub const CERTIFIED: &str = "carl";
pub const FOREIGN: &str = "fred";
const TOKEN_SECRET: &str = "the-secret-of-delegation-tokens";
const HOST: [u8; 4] = [127, 0, 0, 1];
/// From 2020 to 2049.
const VALID: std::ops::Range<i64> = 1_600_000_000..2_500_000_000;
/// The port offset of the controller listener in `benches/kafka`.
const CONTROLLER_PORT_STEP: u16 = 100;

/// A broker that runs until it is dropped.
pub struct Site {
    /// In the order of [`Protocol::WORDS`].
    ports: Vec<u16>,
    ottla: Option<Server>,
    files: TempDir,
    /// Signs tokens.
    issuer: EcdsaKeyPair,
}

impl Site {
    pub fn ottla() -> Self {
        let (files, issuer) = files();
        let listener = |(name, protocol): &(&str, Protocol)| Listener {
            name: (*name).to_owned(),
            listen: HostPort::new("127.0.0.1", 0),
            advertise: None,
            protocol: *protocol,
            client_certificates: if protocol.has_tls() {
                ClientCertificates::Wanted
            } else {
                ClientCertificates::None
            },
        };
        let server = Server::start_with(|config| {
            config.kafka.listeners = Protocol::WORDS[1..].iter().map(listener).collect();
            config.tls.dir = Some(files.path().to_owned());
            config.security.admin_password =
                Some(Secret::File(files.path().join("admin.password")));
            config.delegation_tokens.secret = Some(Secret::File(files.path().join("token.secret")));
            config.security.session_seconds = 3600;
            config.oauth.jwks = Some(files.path().join("jwks.json").to_str().unwrap().to_owned());
            (config.oauth.issuer, config.oauth.audience) =
                (Some("issuer".into()), vec!["brokers".into()]);
            config.groups.initial_rebalance_delay_ms = 0;
            config.groups.consumer_session_timeout_ms = 600_000;
        });
        let ports = server
            .context()
            .listeners
            .iter()
            .map(|listener| listener.advertised.port)
            .collect();
        Self {
            ports,
            ottla: Some(server),
            files,
            issuer,
        }
    }

    /// Starts a Kafka whose listeners have this port and the next three.
    pub fn kafka(port: u16) -> Self {
        let (ports, (files, issuer)) = (Vec::from_iter(port..port + 4), files());
        let jwks = format!("file://{}/jwks.json", files.path().display());
        let listeners = Protocol::WORDS
            .iter()
            .zip(&ports)
            .map(|((name, _), port)| format!("{name}://127.0.0.1:{port}"));
        let users = USERS
            .iter()
            .chain(&[ADMIN])
            .map(|user| format!("user_{user}=\"{}\"", password(user)));
        let (modules, users) = (
            "org.apache.kafka.common.security",
            users.collect::<Vec<_>>().join(" "),
        );
        let own = format!("username=\"{ADMIN}\" password=\"{}\"", password(ADMIN));
        let login = "OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"unused\";";
        let settings = include_str!("secured.properties")
            .replace("{listeners}", &listeners.collect::<Vec<_>>().join(","))
            .replace("{controller}", &(port + CONTROLLER_PORT_STEP).to_string())
            .replace(
                "{plain}",
                &format!("{modules}.plain.PlainLoginModule required {own} {users};"),
            )
            .replace(
                "{scram}",
                &format!("{modules}.scram.ScramLoginModule required;"),
            )
            .replace("{oauth}", &format!("{modules}.oauthbearer.{login}"))
            .replace(
                "{validator}",
                &format!("{modules}.oauthbearer.OAuthBearerValidatorCallbackHandler"),
            )
            .replace("{token_secret}", TOKEN_SECRET)
            .replace("{jwks}", &jwks)
            .replace("{dir}", files.path().to_str().unwrap());
        let settings = settings
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut up = script("up", port);
        up.env(
            "JAVA_TOOL_OPTIONS",
            format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={jwks}"),
        );
        up.args(["--heap", "512m", "--data-dir"])
            .arg(files.path())
            .arg("--set")
            .args(settings);
        assert!(up.status().unwrap().success(), "Kafka has not started");
        Self {
            ports,
            ottla: None,
            files,
            issuer,
        }
    }

    /// Returns the broker's plaintext endpoint.
    pub fn peer(&self) -> Peer {
        let kind = if self.ottla.is_some() {
            Kind::Ottla
        } else {
            Kind::Kafka
        };
        Peer::new(self.door(Protocol::Plaintext, None).address, kind)
    }

    /// Returns the connection settings for a listener, with this client certificate and without
    /// SASL.
    pub fn door(&self, protocol: Protocol, certificate: Option<&str>) -> Door {
        let file = |name: &str| self.files.path().join(name);
        let own =
            certificate.map(|name| (file(&format!("{name}.crt")), file(&format!("{name}.key"))));
        let own = own
            .as_ref()
            .map(|(cert, key)| (cert.as_path(), key.as_path()));
        let tls = protocol
            .has_tls()
            .then(|| client_config(Some(&file("ca.crt")), own).unwrap());
        Door {
            address: SocketAddr::from((HOST, self.ports[protocol as usize])),
            tls,
            user: None,
        }
    }

    /// Returns a token signed by the trusted issuer, regardless of the header's contents.
    pub fn token(&self, header: &Value, claims: &Value) -> String {
        let signed = [header, claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        format!(
            "{signed}.{}",
            BASE64.encode(
                self.issuer
                    .sign(&SystemRandom::new(), signed.as_bytes())
                    .unwrap()
            )
        )
    }

    /// Returns the connection settings for a user.
    pub fn user(&self, user: &'static str) -> Door {
        Door {
            user: Some(user),
            ..self.door(Protocol::SaslPlaintext, None)
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if self.ottla.is_none() {
            let stopped = script("down", self.ports[0])
                .status()
                .is_ok_and(|status| status.success());
            assert!(stopped || std::thread::panicking(), "Kafka has not stopped");
        }
    }
}

fn script(command: &str, port: u16) -> Command {
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/kafka"));
    script
        .env("KAFKA_VERSION", "4.4.0")
        .args([command, "--port", &port.to_string()]);
    script
}

/// Writes the certificates, the super user's password, and the public key of an issuer of tokens.
fn files() -> (TempDir, EcdsaKeyPair) {
    let files = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(files.path().join(name), text).unwrap();
    let (root, other) = (
        CertificateAuthority::create(VALID).unwrap(),
        CertificateAuthority::create(VALID).unwrap(),
    );
    let (authority, other) = (
        CertificateAuthority::open(&root.key).unwrap(),
        CertificateAuthority::open(&other.key).unwrap(),
    );
    let broker = authority
        .broker("broker", &["127.0.0.1".to_owned()], VALID)
        .unwrap();
    write("keystore.pem", &format!("{}{}", broker.key, broker.cert));
    let (certified, foreign) = (
        authority.client(CERTIFIED, VALID).unwrap(),
        other.client(FOREIGN, VALID).unwrap(),
    );
    for (name, issued) in [
        ("ca", root),
        ("tls", broker),
        (CERTIFIED, certified),
        (FOREIGN, foreign),
    ] {
        write(&format!("{name}.crt"), &issued.cert);
        write(&format!("{name}.key"), &issued.key);
    }
    write("admin.password", &password(ADMIN));
    write("token.secret", TOKEN_SECRET);
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
    let issuer = EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &random).unwrap();
    let (x, y) = issuer.public_key().as_ref()[1..].split_at(32);
    let key = json!({"kty": "EC", "crv": "P-256", "kid": "one", "x": BASE64.encode(x), "y": BASE64.encode(y)});
    write("jwks.json", &json!({"keys": [key]}).to_string());
    (files, issuer)
}
