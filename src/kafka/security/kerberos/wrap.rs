//! Wrap tokens (RFC 4121, section 4.2.6.2), which protect the negotiation of the security layer.

use picky_krb::constants::key_usages::{ACCEPTOR_SEAL, INITIATOR_SEAL};
use picky_krb::gss_api::WrapToken;
use subtle::ConstantTimeEq as _;

use super::key::{CHECKSUM_BYTES, Key};

pub(super) const SENT_BY_ACCEPTOR: u8 = 1;
const SEALED: u8 = 2;
const ACCEPTOR_SUBKEY: u8 = 4;

/// The key of an established context.
pub(super) struct Context {
    pub(super) key: Key,
    pub(super) has_acceptor_subkey: bool,
}

impl Context {
    const fn flags(&self, sender: u8) -> u8 {
        if self.has_acceptor_subkey {
            sender | ACCEPTOR_SUBKEY
        } else {
            sender
        }
    }

    const fn usage(sender: u8) -> i32 {
        if sender == SENT_BY_ACCEPTOR {
            ACCEPTOR_SEAL
        } else {
            INITIATOR_SEAL
        }
    }

    /// Wraps a message with a checksum, but without encryption. `sender` is 0 for the initiator.
    pub(super) fn wrap(&self, sender: u8, sequence: u32, message: &[u8]) -> Vec<u8> {
        let mut token = WrapToken::with_seq_number(sequence.into());
        token.flags = self.flags(sender);
        let checksum = self
            .key
            .checksum(Self::usage(sender), &[message, &token.header()].concat());
        token.ec = CHECKSUM_BYTES.try_into().expect("a checksum is short");
        [&token.header(), message, &checksum].concat()
    }

    /// Returns the message in a token, or `None` if the token was altered, reflected or reordered.
    pub(super) fn unwrap(&self, sender: u8, sequence: u32, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut token = WrapToken::decode(bytes).ok()?;
        let mut data = std::mem::take(&mut token.checksum);
        // The Go library under Sarama and franz-go always sends 0.
        let is_expected = token.flags & (SENT_BY_ACCEPTOR | ACCEPTOR_SUBKEY) == self.flags(sender)
            && [0, u64::from(sequence)].contains(&(token.seq_num & u64::from(u32::MAX)));
        if !is_expected {
            return None;
        }
        let rotation = usize::from(std::mem::take(&mut token.rrc)).checked_rem(data.len())?;
        data.rotate_left(rotation);

        let (usage, extra) = (Self::usage(sender), usize::from(token.ec));
        if token.flags & SEALED != 0 {
            let plaintext = self.key.decrypt(usage, &data)?;
            let padded = plaintext.strip_suffix(&token.header())?;
            return Some(padded[..padded.len().checked_sub(extra)?].to_vec());
        }
        let (message, checksum) = data.split_at(data.len().checked_sub(extra)?);
        token.ec = 0;
        let expected = self
            .key
            .checksum(usage, &[message, &token.header()].concat());
        bool::from(expected.ct_eq(checksum)).then(|| message.to_vec())
    }
}
