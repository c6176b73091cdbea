//! The server's steps in the SASL mechanism GSSAPI (RFC 4752, section 3.2).

use ottla_base::ids::Timestamp;
use ottla_base::printable::shown;
use ottla_state::access::is_plain_name;

use super::wrap::{Context, SENT_BY_ACCEPTOR};
use super::{Acceptor, Refusal, key, ticket};
use crate::principal::ANONYMOUS;

/// Active Directory's tickets are at most 64 KiB long.
const TOKEN_BYTES_MAX: usize = 72 << 10;
const NO_SECURITY_LAYER: u8 = 1;

/// An exchange whose client has presented a valid ticket.
pub(crate) struct Exchange {
    user: String,
    context: Context,
    client_sequence: u32,
    /// The broker's sequence number, until it has offered the security layers.
    own_sequence: Option<u32>,
}

pub(crate) enum Step {
    Challenge(Vec<u8>, Exchange),
    /// The client has authenticated as this user.
    Done(String),
}

impl Exchange {
    /// Handles the client's first message.
    pub(crate) fn start(
        acceptor: &Acceptor,
        token: &[u8],
        now: Timestamp,
    ) -> Result<Step, Refusal> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(format!("the ticket is larger than {TOKEN_BYTES_MAX} bytes").into());
        }
        let (skew_ms, keytab) = (acceptor.skew_ms(), acceptor.keytab());
        let client = ticket::verify(token, &keytab, now, skew_ms)?;
        let rules = &acceptor.kerberos.principal_rules;
        let user = rules.name_of(
            &client.components,
            &client.realm,
            keytab.realm.as_deref().unwrap_or_default(),
        );
        let Some(user) = user.filter(|name| is_plain_name(name) && name != ANONYMOUS) else {
            let default = keytab.realm.as_deref().map_or_else(
                || "nothing, because the keytab has several realms".to_owned(),
                |it| format!("only the realm {}", shown(it)),
            );
            return Err(format!(
                "none of kerberos.principal_rules gives {} a user name (DEFAULT matches {default})",
                shown(&client.principal())
            )
            .into());
        };
        acceptor.replays.lock().insert(&client, now.0 - skew_ms)?;

        let exchange = |key, own_sequence| Self {
            user,
            context: Context {
                key,
                has_acceptor_subkey: client.is_mutual,
            },
            client_sequence: client.sequence,
            own_sequence: Some(own_sequence),
        };
        if !client.is_mutual {
            // Without an AP-REP, both directions start at the client's sequence number.
            return exchange(client.key.clone(), client.sequence).step(&[]);
        }
        let (subkey, mut random) = (client.key.draw_another(), [0; 4]);
        key::randomize(&mut random);
        // Some clients treat the number as a signed one.
        let sequence = u32::from_be_bytes(random) >> 2;
        Ok(Step::Challenge(
            client.reply(&subkey, sequence),
            exchange(subkey, sequence),
        ))
    }

    pub(crate) fn user(&self) -> &str {
        &self.user
    }

    /// Handles a later message.
    pub(crate) fn step(mut self, message: &[u8]) -> Result<Step, Refusal> {
        if let Some(sequence) = self.own_sequence.take() {
            if !message.is_empty() {
                return Err("the client sent data instead of acknowledging the AP-REP".into());
            }
            let offer =
                self.context
                    .wrap(SENT_BY_ACCEPTOR, sequence, &[NO_SECURITY_LAYER, 0, 0, 0]);
            return Ok(Step::Challenge(offer, self));
        }
        // The authorization id is ignored, as in Kafka: librdkafka sends a configured name, which
        // need not be the ticket's. The user is always the one who has authenticated.
        match self
            .context
            .unwrap(0, self.client_sequence, message)
            .as_deref()
        {
            Some([NO_SECURITY_LAYER, _, _, _, ..]) => Ok(Step::Done(self.user)),
            Some(_) => Err("the client demands a SASL security layer: use SASL_SSL instead".into()),
            None => Err("the client's last message was altered, or is a replay".into()),
        }
    }
}
