//! The client and server sides of SCRAM (RFC 5802), without channel binding. As in Kafka, user
//! names and passwords are not normalized.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_state::access::{Credential, ScramHash};
use ring::rand::SecureRandom as _;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq as _;

const fn algorithms(hash: ScramHash) -> (&'static hmac::Algorithm, &'static pbkdf2::Algorithm) {
    match hash {
        ScramHash::Sha256 => (&hmac::HMAC_SHA256, &pbkdf2::PBKDF2_HMAC_SHA256),
        ScramHash::Sha512 => (&hmac::HMAC_SHA512, &pbkdf2::PBKDF2_HMAC_SHA512),
    }
}

fn mac(hash: ScramHash, key: &[u8], text: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(*algorithms(hash).0, key), text)
        .as_ref()
        .to_vec()
}

fn digest(hash: ScramHash, bytes: &[u8]) -> Vec<u8> {
    digest::digest(algorithms(hash).0.digest_algorithm(), bytes)
        .as_ref()
        .to_vec()
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

/// Generates an unpredictable nonce or salt. Uses the operating system's random source, because the
/// broker's seed is not secret.
///
/// # Panics
/// Panics if the operating system's random source fails.
#[must_use]
pub fn nonce() -> String {
    let mut bytes = [0; 24];
    ring::rand::SystemRandom::new()
        .fill(&mut bytes)
        .expect("the system random source is available");
    STANDARD.encode(bytes)
}

/// Derives the salted password with `iterations` rounds of PBKDF2. Takes milliseconds of CPU time.
#[must_use]
pub fn salted_password(hash: ScramHash, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    let (mac, rounds) = algorithms(hash);
    let mut salted = vec![0; mac.digest_algorithm().output_len()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(*rounds, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

/// Derives the credential that the broker stores from a salted password.
#[must_use]
pub fn credential(
    hash: ScramHash,
    salted_password: &[u8],
    salt: &[u8],
    iterations: u32,
) -> Credential {
    let stored_key = digest(hash, &mac(hash, salted_password, b"Client Key"));
    Credential {
        salt: salt.to_vec(),
        iterations,
        stored_key,
        server_key: mac(hash, salted_password, b"Server Key"),
    }
}

/// Returns whether `password` matches the stored credential. Takes milliseconds of CPU time.
pub(super) fn verify_password(hash: ScramHash, known: &Credential, password: &str) -> bool {
    let salted = salted_password(hash, password, &known.salt, known.iterations);
    credential(hash, &salted, &known.salt, known.iterations)
        .stored_key
        .ct_eq(&known.stored_key)
        .into()
}

/// Splits off the GS2 header (RFC 5801) that starts SCRAM and OAUTHBEARER messages. Returns the
/// optional authorization id and the rest of the message.
pub(super) fn split_header(message: &str) -> Option<(Option<String>, &str)> {
    let (acts_as, rest) = message
        .strip_prefix("n,")
        .or_else(|| message.strip_prefix("y,"))?
        .split_once(',')?;
    match acts_as {
        "" | "a=" => Some((None, rest)),
        _ => Some((Some(unescape(acts_as.strip_prefix("a=")?)?), rest)),
    }
}

fn unescape(name: &str) -> Option<String> {
    let is_valid = name
        .split('=')
        .skip(1)
        .all(|behind| behind.starts_with("2C") || behind.starts_with("3D"));
    (is_valid && !name.is_empty()).then(|| name.replace("=2C", ",").replace("=3D", "="))
}

/// A parsed SCRAM client-first message.
pub(super) struct ClientFirst<'a> {
    pub(super) user: String,
    pub(super) acts_as: Option<String>,
    /// Whether `user` is the id of a delegation token.
    pub(super) is_token: bool,
    header: &'a str,
    bare: &'a str,
    nonce: &'a str,
}

impl<'a> ClientFirst<'a> {
    pub(super) fn parse(message: &'a str) -> Option<Self> {
        let (acts_as, bare) = split_header(message)?;
        let mut parts = bare.split(',');
        let user = unescape(parts.next()?.strip_prefix("n=")?)?;
        let is_nonce =
            |nonce: &&str| !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic());
        let nonce = parts.next()?.strip_prefix("r=").filter(is_nonce)?;
        let is_token = parts.any(|extension| extension == "tokenauth=true");
        Some(Self {
            user,
            acts_as,
            is_token,
            header: &message[..message.len() - bare.len()],
            bare,
            nonce,
        })
    }

    /// Returns the server-first message and the state needed to verify the client-final message.
    pub(super) fn challenge(
        &self,
        hash: ScramHash,
        known: &Credential,
        own_nonce: &str,
    ) -> (String, ChallengeState) {
        let (salt, nonce) = (
            STANDARD.encode(&known.salt),
            format!("{}{own_nonce}", self.nonce),
        );
        let message = format!("r={nonce},s={salt},i={}", known.iterations);
        let (binding, so_far) = (
            STANDARD.encode(self.header),
            format!("{},{message}", self.bare),
        );
        (
            message,
            ChallengeState {
                hash,
                binding,
                client_nonce: self.nonce.to_owned(),
                nonce,
                so_far,
            },
        )
    }
}

/// The server's SCRAM state after it has sent its challenge.
pub(super) struct ChallengeState {
    pub(super) hash: ScramHash,
    binding: String,
    client_nonce: String,
    nonce: String,
    so_far: String,
}

impl ChallengeState {
    /// Verifies the client-final message. Returns the server-final message if the client's proof is
    /// valid.
    pub(super) fn verify(&self, known: &Credential, message: &str) -> Option<String> {
        let (before, proof) = message.rsplit_once(",p=")?;
        let mut parts = before.split(',');
        let (binding, nonce) = (
            parts.next()?.strip_prefix("c=")?,
            parts.next()?.strip_prefix("r=")?,
        );
        // librdkafka before 2.6.1 prepends its own nonce a second time. This is safe to accept,
        // because the broker's nonce is still included.
        let is_fresh =
            nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce);
        let proof = STANDARD
            .decode(proof)
            .ok()
            .filter(|proof| proof.len() == known.stored_key.len())?;
        let all = format!("{},{before}", self.so_far);
        let client_key = xor(&proof, &mac(self.hash, &known.stored_key, all.as_bytes()));
        let is_proved: bool = digest(self.hash, &client_key)
            .ct_eq(&known.stored_key)
            .into();
        let own_proof = || {
            format!(
                "v={}",
                STANDARD.encode(mac(self.hash, &known.server_key, all.as_bytes()))
            )
        };
        (is_proved && is_fresh && binding == self.binding).then(own_proof)
    }
}

/// The client side of a SCRAM exchange.
#[derive(Debug)]
pub struct Client {
    hash: ScramHash,
    nonce: String,
    bare: String,
}

impl Client {
    /// Starts an exchange. Pass a newly generated [`nonce`].
    #[must_use]
    pub fn new(hash: ScramHash, user: &str, nonce: String) -> Self {
        let bare = format!(
            "n={},r={nonce}",
            user.replace('=', "=3D").replace(',', "=2C")
        );
        Self { hash, nonce, bare }
    }

    /// Returns the client-first message.
    #[must_use]
    pub fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Returns the client-final message and the server-final message to expect from the broker.
    /// Returns `None` if the challenge is malformed, has the wrong nonce, or has an iteration count
    /// outside Kafka's limits.
    #[must_use]
    pub fn answer(&self, password: &str, challenge: &str) -> Option<(String, String)> {
        let (hash, mut parts) = (self.hash, challenge.split(','));
        let nonce = parts
            .next()?
            .strip_prefix("r=")
            .filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = STANDARD.decode(parts.next()?.strip_prefix("s=")?).ok()?;
        let iterations = parts
            .next()?
            .strip_prefix("i=")?
            .parse()
            .ok()
            .filter(|it| Credential::ITERATIONS.contains(it))?;
        let salted = salted_password(hash, password, &salt, iterations);
        let (known, before) = (
            credential(hash, &salted, &salt, iterations),
            format!("c=biws,r={nonce}"),
        );
        let all = format!("{},{challenge},{before}", self.bare);
        let proof = xor(
            &mac(hash, &salted, b"Client Key"),
            &mac(hash, &known.stored_key, all.as_bytes()),
        );
        let expected = STANDARD.encode(mac(hash, &known.server_key, all.as_bytes()));
        Some((
            format!("{before},p={}", STANDARD.encode(proof)),
            format!("v={expected}"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the test vector from RFC 7677, section 3.
    #[test]
    fn the_exchange_matches_rfc_7677_and_a_replayed_proof_is_rejected() {
        let (hash, salt) = (
            ScramHash::Sha256,
            STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap(),
        );
        let known = credential(
            hash,
            &salted_password(hash, "pencil", &salt, 4096),
            &salt,
            4096,
        );
        let client = Client::new(hash, "user", "rOprNGfwEbeRWgbNEkqO".to_owned());
        let first = client.first();
        let first = ClientFirst::parse(&first).unwrap();
        let (challenge, broker) = first.challenge(hash, &known, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        let (answer, expected) = client.answer("pencil", &challenge).unwrap();
        assert!(
            answer.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="),
            "{answer}"
        );
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(broker.verify(&known, &answer), Some(expected));
        assert_eq!(
            broker.verify(&known, &client.answer("pen", &challenge).unwrap().0),
            None
        );
        assert_eq!(
            first
                .challenge(hash, &known, &nonce())
                .1
                .verify(&known, &answer),
            None
        );
        assert!(
            verify_password(hash, &known, "pencil") && !verify_password(hash, &known, "pencil ")
        );
    }

    #[test]
    fn usernames_are_unescaped_and_malformed_messages_are_rejected() {
        let first = Client::new(ScramHash::Sha512, "a,b=2Cc", nonce()).first();
        assert_eq!(ClientFirst::parse(&first).unwrap().user, "a,b=2Cc");
        for wrong in [
            "",
            "n,,n=,r=x",
            "n,,n=a,r=",
            "n,,n=a=b,r=x",
            "p=tls,,n=a,r=x",
            "n,,r=x,n=a",
            "n,,m=x,n=a,r=x",
        ] {
            assert!(ClientFirst::parse(wrong).is_none(), "{wrong}");
        }
    }
}
