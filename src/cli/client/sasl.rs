//! A client's end of a SASL exchange, without the connection.

use super::credentials::Login;
use crate::config::Mechanism;
use crate::machine::access::ScramHash;
use crate::security::scram;

/// What the client waits for.
pub(super) enum Exchange {
    /// The broker's consent, which has no words.
    Consent,
    /// The broker's refusal of a token, after it has said why.
    Refusal,
    Challenge(scram::Client),
    /// This proof that the broker knows the user.
    Proof(String),
}

impl Exchange {
    /// Returns the exchange and its first message.
    pub(super) fn begin(login: &Login) -> (Self, String) {
        let hash = match login.mechanism {
            Mechanism::Plain => return (Self::Consent, format!("\0{}\0{}", login.user, login.secret)),
            Mechanism::OauthBearer => return (Self::Consent, format!("n,,\x01auth=Bearer {}\x01\x01", login.token())),
            Mechanism::ScramSha256 => ScramHash::Sha256,
            Mechanism::ScramSha512 => ScramHash::Sha512,
        };
        let client = scram::Client::new(hash, &login.user, scram::nonce());
        let first = client.first();
        (Self::Challenge(client), first)
    }

    /// Takes the broker's message. Returns the exchange and its next message, or `None` if the client has signed in.
    pub(super) fn step(self, login: &Login, said: &[u8]) -> Result<Option<(Self, String)>, &'static str> {
        match self {
            // RFC 7628: the client acknowledges the reason, and is refused then.
            Self::Consent if login.mechanism == Mechanism::OauthBearer && !said.is_empty() => {
                Ok(Some((Self::Refusal, "\x01".to_owned())))
            }
            Self::Consent => Ok(None),
            Self::Refusal => Err("the broker does not take the token"),
            Self::Challenge(client) => {
                let answer = std::str::from_utf8(said).ok().and_then(|said| client.answer(&login.secret, said));
                let (answer, proof) = answer.ok_or("the broker's SCRAM challenge is malformed, or too weak")?;
                Ok(Some((Self::Proof(proof), answer)))
            }
            Self::Proof(proof) if said.split(|byte| *byte == b',').next() == Some(proof.as_bytes()) => Ok(None),
            Self::Proof(_) => Err("the broker has not proved that it knows the user: it may be an impostor"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_consents_without_its_proof_is_refused() {
        let (user, secret) = ("ann".to_owned(), "secret".to_owned());
        let login = Login { mechanism: Mechanism::ScramSha256, user, secret, token_file: None };
        for proof in ["", "v=AAAA"] {
            let (exchange, first) = Exchange::begin(&login);
            let challenge = format!("r={}x,s=AAAA,i=4096", first.split_once(",r=").unwrap().1);
            let (exchange, _) = exchange.step(&login, challenge.as_bytes()).unwrap().unwrap();
            assert!(exchange.step(&login, proof.as_bytes()).is_err_and(|why| why.contains("not proved")));
        }
    }
}
