//! Plays the KDC and the client, for tests and for fuzzing what only they can encrypt.

use ottla_base::ids::Timestamp;
use ottla_base::sync::Mutex;
use ottla_config::Kerberos;
use ottla_config::reloaded::Reloaded;
use picky_krb::constants::key_usages::{AP_REQ_AUTHENTICATOR, TICKET_REP};

use super::der::{self, value};
use super::key::Key;
use super::keytab::Keytab;
use super::replay::ReplayCache;
use super::wrap::Context;
use super::{Acceptor, Exchange};

/// 2027-01-01 12:00:00 UTC.
pub(super) const NOON: Timestamp = Timestamp(1_798_804_800_000);
pub(super) const SERVICE_KEY: [u8; 32] = [7; 32];
pub(super) const SESSION_KEY: [u8; 16] = [9; 16];
pub(super) const SEQUENCE: u32 = 1234;
const REALM: &str = "EXAMPLE.COM";

/// The fields of a context token. Times are times of day, as `HHMMSS`.
#[derive(Clone, Copy)]
pub(super) struct Token {
    pub(super) service: &'static str,
    pub(super) version: u32,
    pub(super) encryption_type: u32,
    pub(super) client: &'static str,
    pub(super) realm: &'static str,
    pub(super) ticket_flags: u32,
    pub(super) ends: &'static str,
    /// The client and the time in the authenticator.
    pub(super) sender: &'static str,
    pub(super) sent: &'static str,
    pub(super) is_mutual: bool,
}

pub(super) const VALID: Token = Token {
    service: "kafka/broker",
    version: 3,
    encryption_type: 18,
    client: "ann",
    realm: REALM,
    ticket_flags: 0,
    ends: "200000",
    sender: "ann",
    sent: "120000",
    is_mutual: false,
};

/// Encodes a sequence of explicitly tagged fields.
fn fields(fields: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let tagged = fields.iter().flat_map(|(tag, it)| value(0xa0 | tag, it));
    value(0x30, &tagged.collect::<Vec<_>>())
}

fn number(number: u32) -> Vec<u8> {
    value(2, &der::integer(number).0)
}

fn text(text: &str) -> Vec<u8> {
    value(0x1b, text.as_bytes())
}

fn time(of_day: &str) -> Vec<u8> {
    value(0x18, format!("20270101{of_day}Z").as_bytes())
}

fn bits(bits: u32) -> Vec<u8> {
    value(3, &[&[0], &bits.to_be_bytes()[..]].concat())
}

fn name(name: &str) -> Vec<u8> {
    let components: Vec<u8> = name.split('/').flat_map(text).collect();
    fields(&[(0, number(1)), (1, value(0x30, &components))])
}

fn typed(kind: u32, bytes: &[u8]) -> Vec<u8> {
    fields(&[(0, number(kind)), (1, value(4, bytes))])
}

pub(super) fn key(bytes: &[u8]) -> Key {
    Key::new(if bytes.len() == 16 { 17 } else { 18 }, bytes).expect("an AES key")
}

impl Token {
    pub(super) fn ticket(&self) -> Vec<u8> {
        let part = fields(&[
            (0, bits(self.ticket_flags)),
            (1, typed(17, &SESSION_KEY)),
            (2, text(self.realm)),
            (3, name(self.client)),
            (4, typed(1, &[])),
            (5, time("080000")),
            (7, time(self.ends)),
        ]);
        value(0x63, &part)
    }

    pub(super) fn authenticator(&self) -> Vec<u8> {
        let mut checksum = [0; 24];
        (checksum[0], checksum[20]) = (16, 2 * u8::from(self.is_mutual));
        let part = fields(&[
            (0, number(5)),
            (1, text(self.realm)),
            (2, name(self.sender)),
            (3, typed(0x8003, &checksum)),
            (4, number(5000)),
            (5, time(self.sent)),
            (7, number(SEQUENCE)),
        ]);
        value(0x62, &part)
    }

    /// Encrypts the two parts, whatever they hold, and builds the context token.
    pub(super) fn seal(&self, ticket: &[u8], authenticator: &[u8]) -> Vec<u8> {
        let ticket = value(4, &key(&SERVICE_KEY).encrypt(TICKET_REP, ticket));
        let ticket = fields(&[
            (0, number(self.encryption_type)),
            (1, number(self.version)),
            (2, ticket),
        ]);
        let ticket = fields(&[
            (0, number(5)),
            (1, text(REALM)),
            (2, name(self.service)),
            (3, ticket),
        ]);
        let authenticator = value(
            4,
            &key(&SESSION_KEY).encrypt(AP_REQ_AUTHENTICATOR, authenticator),
        );
        let request = fields(&[
            (0, number(5)),
            (1, number(14)),
            (2, bits(u32::from(self.is_mutual) << 29)),
            (3, value(0x61, &ticket)),
            (4, fields(&[(0, number(17)), (2, authenticator)])),
        ]);
        let header = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00";
        value(0x60, &[&header[..], &value(0x6e, &request)].concat())
    }
}

/// Returns a keytab with version 3 of one key of a principal.
pub(super) fn keytab(principal: &str, encryption_type: u8) -> Vec<u8> {
    let length = |bytes: &[u8]| {
        u16::try_from(bytes.len())
            .expect("it is short")
            .to_be_bytes()
    };
    let counted = |bytes: &[u8]| [&length(bytes), bytes].concat();
    let names = [REALM].into_iter().chain(principal.split('/'));
    let names: Vec<u8> = names.flat_map(|it| counted(it.as_bytes())).collect();
    let entry = [
        &[0, 2],
        &names[..],
        &[0; 8],
        &[3, 0, encryption_type],
        &counted(&SERVICE_KEY),
    ]
    .concat();
    [&[5, 2, 0, 0], &counted(&entry)[..]].concat()
}

/// Returns an acceptor that has the key of [`VALID`].
pub(super) fn acceptor(started: Timestamp) -> Acceptor {
    let parse = |_: &[Vec<u8>]| Keytab::parse(&keytab(VALID.service, 18), "kafka");
    Acceptor {
        kerberos: Kerberos::default(),
        keytab: Reloaded::open("kerberos.keytab", Vec::new(), parse).expect("the keytab is valid"),
        replays: Mutex::new(ReplayCache::new(started)),
    }
}

/// Passes the rest of `data` to the parser that its first byte selects.
pub(crate) fn fuzz(data: &[u8]) {
    let Some((selector, data)) = data.split_first() else {
        return;
    };
    let token = match selector % 5 {
        0 => data.to_vec(),
        1 => VALID.seal(data, &VALID.authenticator()),
        2 => VALID.seal(&VALID.ticket(), data),
        3 => return drop(Keytab::parse(data, "kafka")),
        _ => {
            let context = Context {
                key: key(&SESSION_KEY),
                has_acceptor_subkey: false,
            };
            return drop(context.unwrap(0, SEQUENCE, data));
        }
    };
    drop(Exchange::start(&acceptor(Timestamp(0)), &token, NOON));
}

/// Returns a valid input of [`fuzz`] for each parser.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let (ticket, authenticator) = (
        VALID.ticket(),
        Token {
            is_mutual: true,
            ..VALID
        }
        .authenticator(),
    );
    let context = Context {
        key: key(&SESSION_KEY),
        has_acceptor_subkey: false,
    };
    let inputs = [
        VALID.seal(&ticket, &authenticator),
        ticket,
        authenticator,
        keytab(VALID.service, 18),
        context.wrap(0, SEQUENCE, &[1, 0, 0, 0]),
    ];
    (0..)
        .zip(inputs)
        .map(|(selector, it)| [vec![selector], it].concat())
        .collect()
}
