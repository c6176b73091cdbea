//! Tests of the acceptor. `tests/compatibility/clients/identity` runs it against a real KDC and real clients.

use picky_krb::constants::key_usages::AP_REP_ENC;
use picky_krb::data_types::EncApRepPart;
use picky_krb::messages::ApRep;

use super::forge::{self, NOON, SEQUENCE, SESSION_KEY, Token, VALID, acceptor, key};
use super::wrap::{Context, SENT_BY_ACCEPTOR};
use super::*;

const NO_LAYER: &[u8] = &[1, 0, 0, 0];

fn sealed(token: Token) -> Vec<u8> {
    token.seal(&token.ticket(), &token.authenticator())
}

fn challenge(step: Result<Step, Refusal>) -> (Vec<u8>, Exchange) {
    match step {
        Ok(Step::Challenge(message, exchange)) => (message, exchange),
        Ok(Step::Done(user)) => panic!("{user} is authenticated too early"),
        Err(refusal) => panic!("{refusal:?}"),
    }
}

fn outcome(step: Result<Step, Refusal>) -> String {
    match step {
        Ok(Step::Done(user)) => format!("user {user}"),
        Ok(Step::Challenge(..)) => "challenge".to_owned(),
        Err(Refusal::Invalid(why)) => why,
        Err(Refusal::Temporary(why)) => format!("temporary: {why}"),
    }
}

fn start(token: &[u8]) -> Result<Step, Refusal> {
    Exchange::start(&acceptor(Timestamp(0)), token, NOON)
}

fn session() -> Context {
    Context {
        key: key(&SESSION_KEY),
        has_acceptor_subkey: false,
    }
}

#[test]
fn a_client_must_accept_the_offer_of_no_security_layer_with_the_session_key() {
    let finish = |message: &dyn Fn(&[u8]) -> Vec<u8>| {
        let (offer, exchange) = challenge(start(&sealed(VALID)));
        assert_eq!(
            session()
                .unwrap(SENT_BY_ACCEPTOR, SEQUENCE, &offer)
                .unwrap(),
            NO_LAYER
        );
        outcome(exchange.step(&message(&offer)))
    };
    assert_eq!(
        finish(&|_| session().wrap(0, SEQUENCE, b"\x01\0\0\0bob")),
        "user ann"
    );
    assert_eq!(finish(&|_| session().wrap(0, 0, NO_LAYER)), "user ann");
    assert!(finish(&|_| session().wrap(0, SEQUENCE, &[4, 0, 0, 0])).contains("SASL_SSL"));
    assert!(finish(&|_| session().wrap(0, SEQUENCE + 1, NO_LAYER)).contains("replay"));
    assert!(finish(&|reflected| reflected.to_vec()).contains("altered"));
}

#[test]
fn a_recorded_mutual_exchange_fails_on_a_broker_that_has_not_seen_it() {
    let token = sealed(Token {
        is_mutual: true,
        ..VALID
    });
    let (reply, exchange) = challenge(Exchange::start(
        &acceptor(Timestamp(NOON.0 + 1000)),
        &token,
        NOON,
    ));
    let reply: ApRep = der::decode(&der::split(&reply).unwrap().1[13..]).unwrap();
    let part = key(&SESSION_KEY)
        .decrypt(AP_REP_ENC, &reply.0.enc_part.0.cipher.0.0)
        .unwrap();
    let subkey = der::decode::<EncApRepPart>(&part)
        .unwrap()
        .0
        .subkey
        .0
        .unwrap()
        .0;
    let context = Context {
        key: key(&subkey.key_value.0.0),
        has_acceptor_subkey: true,
    };
    let last = context.wrap(0, SEQUENCE, NO_LAYER);
    assert_eq!(
        outcome(challenge(exchange.step(&[])).1.step(&last)),
        "user ann"
    );

    let (_, replayed) = challenge(challenge(start(&token)).1.step(&[]));
    assert!(outcome(replayed.step(&last)).contains("replay"));
}

#[test]
fn a_replay_is_refused_before_and_after_a_restart() {
    let (running, token) = (acceptor(Timestamp(0)), sealed(VALID));
    let again = |acceptor, ms| outcome(Exchange::start(acceptor, &token, Timestamp(NOON.0 + ms)));
    assert_eq!(again(&running, 0), "challenge");
    assert!(again(&running, 299_000).contains("is a replay"));
    assert!(again(&running, 301_000).contains("clock skew"));
    assert!(again(&acceptor(Timestamp(NOON.0 + 1000)), 2000).starts_with("temporary"));
}

#[test]
fn each_refusal_names_its_cause() {
    for (token, cause) in [
        (
            Token {
                ends: "115459",
                ..VALID
            },
            "has expired",
        ),
        (
            Token {
                sent: "115459",
                ..VALID
            },
            "clock is behind",
        ),
        (
            Token {
                sent: "120501",
                ..VALID
            },
            "clock is ahead",
        ),
        (
            Token {
                service: "http/broker",
                ..VALID
            },
            "another service",
        ),
        (
            Token {
                encryption_type: 23,
                ..VALID
            },
            "unsupported encryption type rc4-hmac",
        ),
        (
            Token {
                encryption_type: 17,
                version: 4,
                ..VALID
            },
            "keytab is stale",
        ),
        (
            Token {
                sender: "bob",
                ..VALID
            },
            "different clients",
        ),
        (
            Token {
                realm: "OTHER.COM",
                ..VALID
            },
            "kerberos.principal_rules",
        ),
        (
            Token {
                client: "ANONYMOUS",
                sender: "ANONYMOUS",
                ..VALID
            },
            "kerberos.principal_rules",
        ),
        (
            Token {
                ticket_flags: 1 << (31 - 7),
                ..VALID
            },
            "postdated",
        ),
    ] {
        let said = outcome(start(&sealed(token)));
        assert!(said.contains(cause), "{cause}: {said}");
    }
}

#[test]
fn no_altered_byte_gives_another_user_or_passes_in_a_ciphertext() {
    let token = sealed(VALID);
    let (mut accepted, last) = (0, session().wrap(0, SEQUENCE, NO_LAYER));
    for at in 0..token.len() {
        let mut altered = token.clone();
        altered[at] ^= 1;
        if let Ok(Step::Challenge(_, exchange)) = start(&altered) {
            assert_eq!(outcome(exchange.step(&last)), "user ann");
            accepted += 1;
        }
    }
    // Kerberos does not protect the options, the key version and the type of the service's name.
    assert!(accepted <= 16, "{accepted} of {} bytes", token.len());
}

#[test]
fn an_unusable_keytab_says_what_it_holds() {
    let error = |file: &[u8]| Keytab::parse(file, "kafka").err().unwrap();
    assert!(error(&forge::keytab("http/broker", 18)).contains("http/broker@EXAMPLE.COM"));
    assert!(error(&forge::keytab("kafka/broker", 20)).contains("aes256-cts-hmac-sha384-192"));
    assert!(error(&forge::keytab("kafka/broker", 18)[..30]).contains("truncated"));
}

#[test]
fn a_name_need_not_be_ascii() {
    let (_, exchange) = challenge(start(&sealed(Token {
        client: "jürgen",
        sender: "jürgen",
        ..VALID
    })));
    assert_eq!(
        outcome(exchange.step(&session().wrap(0, SEQUENCE, NO_LAYER))),
        "user jürgen"
    );
}

#[test]
fn a_keytab_with_two_realms_has_no_default_realm() {
    let one = forge::keytab("kafka/broker", 18);
    let mut other = one[2..].to_vec();
    other[8] = b'X';
    let realm = |file: &[u8]| Keytab::parse(file, "kafka").unwrap().realm;
    assert_eq!(realm(&one).unwrap(), "EXAMPLE.COM");
    assert_eq!(realm(&[one, other].concat()), None);
}
