//! The client side of a SASL exchange, as a state machine without I/O.

use ottla_config::Mechanism;
use ottla_security::scram;
use ottla_state::access::ScramHash;

use crate::credentials::Login;

/// The state of a SASL exchange, named after the broker message that the client expects next.
pub(super) enum SaslExchange {
    /// Expects an empty response, which means success.
    Consent,
    /// Expects the broker to reject the token, after it has sent the error details.
    Refusal,
    Challenge(scram::Client),
    /// Expects this SCRAM server signature, which proves that the broker knows the user's
    /// credentials.
    Proof(String),
}

impl SaslExchange {
    /// Starts an exchange. Returns its state and the first message to send.
    pub(super) fn begin(login: &Login) -> (Self, String) {
        let hash = match login.mechanism {
            Mechanism::Plain => {
                return (Self::Consent, format!("\0{}\0{}", login.user, login.secret));
            }
            Mechanism::OauthBearer => {
                return (
                    Self::Consent,
                    format!("n,,\x01auth=Bearer {}\x01\x01", login.token()),
                );
            }
            Mechanism::ScramSha256 => ScramHash::Sha256,
            Mechanism::ScramSha512 => ScramHash::Sha512,
            Mechanism::Gssapi => unreachable!("the caller refuses this mechanism"),
        };
        let client = scram::Client::new(hash, &login.user, scram::nonce());
        let first = client.first();
        (Self::Challenge(client), first)
    }

    /// Handles a message from the broker. Returns the next state and the message to send, or `None`
    /// if authentication has succeeded.
    pub(super) fn step(
        self,
        login: &Login,
        said: &[u8],
    ) -> Result<Option<(Self, String)>, &'static str> {
        match self {
            // RFC 7628: the client acknowledges the error details, and the broker then fails the
            // exchange.
            Self::Consent if login.mechanism == Mechanism::OauthBearer && !said.is_empty() => {
                Ok(Some((Self::Refusal, "\x01".to_owned())))
            }
            Self::Consent => Ok(None),
            Self::Refusal => Err("the broker rejected the token"),
            Self::Challenge(client) => {
                let answer = std::str::from_utf8(said)
                    .ok()
                    .and_then(|said| client.answer(&login.secret, said));
                let (answer, proof) =
                    answer.ok_or("the broker's SCRAM challenge is malformed, or too weak")?;
                Ok(Some((Self::Proof(proof), answer)))
            }
            Self::Proof(proof)
                if said.split(|byte| *byte == b',').next() == Some(proof.as_bytes()) =>
            {
                Ok(None)
            }
            Self::Proof(_) => {
                Err("the broker has not proved that it knows the user: it may be an impostor")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scram_fails_if_the_server_signature_is_missing_or_wrong() {
        let (user, secret) = ("ann".to_owned(), "secret".to_owned());
        let login = Login {
            mechanism: Mechanism::ScramSha256,
            user,
            secret,
            token_file: None,
        };
        for proof in ["", "v=AAAA"] {
            let (exchange, first) = SaslExchange::begin(&login);
            let challenge = format!("r={}x,s=AAAA,i=4096", first.split_once(",r=").unwrap().1);
            let (exchange, _) = exchange
                .step(&login, challenge.as_bytes())
                .unwrap()
                .unwrap();
            assert!(
                exchange
                    .step(&login, proof.as_bytes())
                    .is_err_and(|why| why.contains("not proved"))
            );
        }
    }
}
