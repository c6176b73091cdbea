//! The bodies of the fuzz targets for what is parsed before authentication. They live here because
//! the parsers are private.

use std::pin::pin;
use std::task::{Context, Waker};

use ottla_base::ids::Timestamp;
use ottla_config::Oauth;
use ottla_state::access::ScramHash;

use crate::scram::{self, ClientFirst};
use crate::token::KeySet;

/// Parses a Kerberos token, the plaintext of one of its parts, a wrap token or a keytab.
pub fn kerberos(data: &[u8]) {
    crate::kerberos::forge::fuzz(data);
}

/// Returns a valid input of [`kerberos`] for each parser.
#[must_use]
pub fn kerberos_seeds() -> Vec<Vec<u8>> {
    crate::kerberos::forge::seeds()
}

/// Parses a PROXY header.
pub fn proxy(mut data: &[u8]) {
    let read =
        pin!(crate::proxy::read_header(&mut data)).poll(&mut Context::from_waker(Waker::noop()));
    assert!(read.is_ready());
}

/// Parses a client's messages in SCRAM, one per line, and its message in OAUTHBEARER.
pub fn sasl(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (first, last) = text.split_once('\n').unwrap_or((&text, ""));
    if let Some(first) = ClientFirst::parse(first) {
        let known = scram::credential(ScramHash::Sha256, &[1; 32], b"salt", 4096);
        let (_, state) = first.challenge(ScramHash::Sha256, &known, "nonce");
        assert_eq!(state.verify(&known, last), None);
    }
    if let Some((_, token)) = crate::sasl::parse_bearer_message(&text) {
        let keys = KeySet::parse(br#"{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]}"#);
        assert!(keys.is_ok_and(|it| it.check(token, &Oauth::default(), Timestamp(0)).is_err()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mutate(target: fn(&[u8]), seed: &[u8]) {
        for at in 1..seed.len() {
            target(&seed[..at]);
            for byte in [
                0,
                0x30,
                0x7f,
                0x81,
                0x84,
                0xff,
                seed[at].wrapping_add(1),
                seed[at].wrapping_sub(1),
            ] {
                target(&[&seed[..at], &[byte], &seed[at + 1..]].concat());
            }
        }
    }

    #[test]
    fn no_truncation_or_changed_byte_makes_a_parser_panic() {
        kerberos_seeds()
            .iter()
            .for_each(|seed| mutate(kerberos, seed));
        mutate(proxy, b"PROXY TCP6 ::1 ::2 80 9092\r\n");
        mutate(proxy, b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c123456789abc");
        mutate(
            sasl,
            b"n,a=ann,n=ann,r=x,tokenauth=true\nc=biws,r=xnonce,p=AAAA",
        );
        mutate(
            sasl,
            b"n,,\x01auth=Bearer eyJhbGciOiJSUzI1NiJ9.e30.AAAA\x01\x01",
        );
    }
}
