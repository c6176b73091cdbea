//! Tests PLAIN and SCRAM: wrong passwords, out-of-order exchanges, guessing and re-authentication.

use std::time::Instant;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{CreateTopicsRequest, MetadataRequest, SaslHandshakeRequest};
use ottla_security::{ADMIN, scram};
use ottla_state::access::ScramHash::{Sha256, Sha512};

use crate::security::kit::{
    ADMIN_PASSWORD, admin, assert_closed, bearer, begin, by_scram, message, password, plain, said,
    say, until, user,
};
use crate::security::requests::{
    OK, add_user, delete_user, is_served, is_unrestricted, set_password,
};
use crate::security::site::{SASL, Site, token};
use crate::support::client::{Client, topic};
use crate::support::connection::Reply;

#[test]
fn only_the_current_password_authenticates_and_errors_do_not_reveal_which_users_exist() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let (mut admin, name) = (admin(broker.address()), "ann,=ü");
    for hash in [Sha256, Sha512] {
        assert_eq!(set_password(&mut admin, name, hash, "old"), OK);
        assert_eq!(set_password(&mut admin, name, hash, "new"), OK);
    }
    for hash in [None, Some(Sha256), Some(Sha512)] {
        let sign_in = |user, password| match hash {
            Some(hash) => by_scram(&mut broker.connect(), hash, user, password),
            None => plain(&mut broker.connect(), user, password),
        };
        assert_eq!(sign_in(name, "new"), Ok(0));
        assert_eq!(sign_in(ADMIN, ADMIN_PASSWORD), Ok(0));
        assert_eq!(
            sign_in(name, "old").unwrap_err(),
            sign_in("bob", "new").unwrap_err()
        );
    }
    let code = set_password(&mut admin, ADMIN, Sha256, "another");
    assert_eq!(
        code,
        ErrorCode::UNACCEPTABLE_CREDENTIAL,
        "the configuration has this password"
    );
}

#[test]
fn impersonation_and_malformed_sasl_messages_are_rejected() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    add_user(&mut admin(broker.address()), "ann");
    let (as_admin, long) = (
        format!("admin\0ann\0{}", password("ann")),
        format!("\0{}\0x", "ü".repeat(40_000)),
    );
    for (mechanism, text, told) in [
        ("PLAIN", as_admin.as_str(), "authorization id"),
        ("PLAIN", "\0admin\0", "password not specified"),
        ("PLAIN", "", "expected 3 tokens"),
        ("PLAIN", &long, "invalid credentials"),
        (
            "SCRAM-SHA-256",
            "n,a=admin,n=ann,r=nonce",
            "authorization id",
        ),
        (
            "SCRAM-SHA-256",
            "p=tls-unique,,n=ann,r=nonce",
            "invalid credentials",
        ),
        ("SCRAM-SHA-256", "n,,n=ann,r=", "invalid credentials"),
    ] {
        let mut client = broker.connect();
        begin(&mut client, mechanism);
        assert!(say(&mut client, text).unwrap_err().contains(told), "{told}");
    }
}

#[test]
fn out_of_order_or_replayed_scram_messages_are_rejected() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    // Replay the same first message each time, as an eavesdropper would.
    let exchange = scram::Client::new(Sha256, "ann", "nonce".to_owned());
    let begun = || {
        let mut client = broker.connect();
        begin(&mut client, Sha256.name());
        client
    };
    let challenged = || {
        let mut client = begun();
        let challenge = say(&mut client, &exchange.first()).unwrap();
        (
            client,
            exchange
                .answer(&password("ann"), said(&challenge))
                .unwrap()
                .0,
        )
    };
    let (mut honest, overheard) = challenged();
    say(&mut honest, &overheard).unwrap();
    assert_eq!(
        honest.ask(&message(&overheard)).error_code,
        ErrorCode::ILLEGAL_SASL_STATE
    );
    assert!(
        is_served(&mut honest),
        "as in Kafka, a stray message after the login ends nothing"
    );

    assert!(
        broker
            .connect()
            .try_ask(&message(&exchange.first()))
            .is_none(),
        "no handshake"
    );
    assert!(say(&mut begun(), &overheard).is_err(), "the proof first");
    assert!(
        say(&mut challenged().0, &exchange.first()).is_err(),
        "the first message twice"
    );
    assert!(
        say(&mut challenged().0, &overheard).is_err(),
        "the proof of another exchange"
    );
    assert!(!is_served(&mut challenged().0), "no proof");
    let (mut client, proof) = challenged();
    assert!(
        say(
            &mut client,
            &format!("{},p=", proof.split(",p=").next().unwrap())
        )
        .is_err(),
        "an empty proof"
    );
    let (mut client, _) = challenged();
    let response = client.ask(&SaslHandshakeRequest {
        mechanism: "PLAIN".into(),
    });
    assert_eq!(response.error_code, ErrorCode::ILLEGAL_SASL_STATE);
    assert_closed(&mut client);

    let (mut client, proof) = challenged();
    delete_user(&mut admin, "ann");
    assert!(
        say(&mut client, &proof).is_err(),
        "the user was deleted after the challenge"
    );
}

#[test]
fn raw_sasl_messages_after_a_v0_handshake_are_verified() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let sign_in = |password: &str| {
        let (mut client, text) = (broker.connect(), format!("\0admin\0{password}"));
        assert_eq!(
            client
                .ask_in(
                    0,
                    &SaslHandshakeRequest {
                        mechanism: "PLAIN".into()
                    }
                )
                .error_code,
            OK
        );
        client
            .connection
            .send(&u32::try_from(text.len()).unwrap().to_be_bytes())
            .send(text.as_bytes());
        (client.connection.receive(), is_served(&mut client))
    };
    assert_eq!(sign_in(ADMIN_PASSWORD), (Reply::Frame("".into()), true));
    assert_eq!(sign_in("wrong"), (Reply::Closed, false));
}

#[test]
fn password_guesses_are_limited_to_ten_per_second_without_blocking_other_users() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    add_user(&mut admin, "bob");
    let (mut ann, began) = (user(broker.address(), "ann"), Instant::now());
    let guess = |number| {
        let mut client = broker.connect();
        begin(&mut client, "PLAIN");
        client.send(2, &message(&format!("\0ann\0guess {number}")));
        client
    };
    let _guessers: Vec<Client> = (0..200).map(guess).collect();
    let failed = || u32::try_from(broker.context().security.metrics.logins_failed.get()).unwrap();
    until("the first guesses are refused", || {
        (failed() > 10).then_some(())
    });

    assert!(is_served(&mut user(broker.address(), "bob")) && is_served(&mut ann));
    // A slow machine only raises this bound. Guesses that have waited five seconds are rejected
    // without verification.
    let (failed, seconds) = (failed(), began.elapsed().as_secs_f64());
    assert!(
        f64::from(failed) <= 12.0 + 10.0 * seconds || seconds >= 5.0,
        "{failed} guesses in {seconds} s"
    );
}

#[test]
fn a_client_can_reauthenticate_only_as_the_same_user() {
    let site = Site::new();
    let broker = site.server(&[SASL, ("SECURITY_SESSION_SECONDS", "3600")]);
    let mut administrator = admin(broker.address());
    add_user(&mut administrator, "ann");
    let mut ann = user(broker.address(), "ann");
    assert_eq!(plain(&mut ann, "ann", &password("ann")), Ok(3_600_000));
    assert!(is_served(&mut ann));
    let told = plain(&mut ann, ADMIN, ADMIN_PASSWORD).unwrap_err();
    assert_eq!(
        told,
        "Cannot change principals during re-authentication from User.ann: User.admin"
    );

    let mut namesake = broker.connect();
    bearer(&mut namesake, &token(ADMIN)).unwrap();
    assert!(
        !is_unrestricted(&mut namesake),
        "only its password makes admin a super user"
    );
    assert!(
        bearer(&mut admin(broker.address()), &token(ADMIN)).is_err(),
        "nor does a token prolong its session"
    );

    let mut hasty = admin(broker.address());
    begin(&mut hasty, "PLAIN");
    hasty.send(2, &message("\0admin\0wrong"));
    hasty.send(
        7,
        &CreateTopicsRequest {
            topics: vec![topic("smuggled", 1)],
            ..Default::default()
        },
    );
    hasty.connection.read_to_close();
    assert!(
        administrator
            .ask(&MetadataRequest {
                topics: None,
                ..Default::default()
            })
            .topics
            .is_empty()
    );

    let mut ann = user(broker.address(), "ann");
    delete_user(&mut administrator, "ann");
    assert!(plain(&mut ann, "ann", &password("ann")).is_err());
}
