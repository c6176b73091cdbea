//! Tests the client's principal on each listener, and SASL exchanges: in order, out of order, and
//! re-authentication.

use ottla_config::Protocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::*;
use ottla_security::ADMIN;
use ottla_security::scram::Client;
use ottla_state::access::ScramHash;
use ottla_state::access::ScramHash::{Sha256, Sha512};

use super::rights::*;
use super::topics::metadata;
use crate::beside_kafka::cases::coordinators::{await_coordinator, find};
use crate::beside_kafka::link::{Door, password, plain};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::{CERTIFIED, FOREIGN, Site};

const SCRAM: [(&str, ScramHash); 2] = [("SCRAM-SHA-256", Sha256), ("SCRAM-SHA-512", Sha512)];
const NONCE: &str = "abcdefghijklmnop";

pub fn cases(run: &mut Run, site: &Site) {
    await_coordinator(run, 0);
    listeners(run, site);
    handshakes(run, site);
    by_plain(run, site);
    by_scram(run, site);
    scram_refused(run, site);
    bare(run, site);
    out_of_order(run, site);
    again(run, site);
}

pub fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest {
        mechanism: mechanism.into(),
    }
}

pub fn saying(message: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest {
        auth_bytes: message.to_owned().into(),
    }
}

/// Connects, and chooses a mechanism.
pub fn begin(run: &mut Run, site: &Site, mechanism: &str) {
    run.enter(site.door(SaslPlaintext, None));
    run.ask(&handshake(mechanism));
}

/// Records the response to a SASL message and whether the connection stays open.
pub fn last(run: &mut Run, step: &str, version: i16, message: &str) {
    if run.step_once(step, version, &saying(message)).is_some() {
        run.is_open(&format!("after: {step}"), ApiKey::SaslAuthenticate, version);
    }
}

/// Records the client's permissions, which reveal its principal.
pub fn who(run: &mut Run, step: &str) {
    run.step_once(step, 13, &metadata(&[OURS], 13));
}

fn listeners(run: &mut Run, site: &Site) {
    let principals = [
        ("User:ANONYMOUS", Describe),
        (&format!("User:CN={CERTIFIED}")[..], Read),
    ]
    .map(|(principal, operation)| {
        replace(
            run,
            principal,
            &[allow((operation, Topic)), allow((Describe, Group))],
        );
        principal.to_owned()
    });
    with(run, site, &[(Write, Topic), (Describe, Group)]);
    run.case("listeners");
    let ann = |door: Door| Door {
        user: Some("ann"),
        ..door
    };
    for (what, door) in [
        ("PLAINTEXT", site.door(Plaintext, None)),
        ("SSL", site.door(Ssl, None)),
        ("SSL with a certificate", site.door(Ssl, Some(CERTIFIED))),
        ("SASL_PLAINTEXT", ann(site.door(SaslPlaintext, None))),
        ("SASL_SSL", ann(site.door(SaslSsl, None))),
        (
            "SASL_SSL with a certificate",
            ann(site.door(SaslSsl, Some(CERTIFIED))),
        ),
    ] {
        run.enter(door);
        who(run, what);
        run.step_once(what, 6, &find(0, &[OURS], 6));
        run.step_once(what, 2, &DescribeClusterRequest::default());
    }
    run.enter(site.door(Ssl, Some(FOREIGN)));
    who(run, "SSL with another authority's certificate");
    run.enter(site.door(SaslSsl, Some(CERTIFIED)));
    who(run, "SASL_SSL with nothing but a certificate");
    for protocol in [Plaintext, Ssl] {
        run.enter(site.door(protocol, None));
        run.step(&format!("SASL at {}", protocol.name()), |_| {
            handshake("PLAIN")
        });
        last(
            run,
            &format!("SASL at {}", protocol.name()),
            2,
            &plain("ann"),
        );
    }
    run.enter(site.user(ADMIN));
    principals
        .iter()
        .for_each(|principal| replace(run, principal, &[]));
}

fn handshakes(run: &mut Run, site: &Site) {
    run.case("handshakes");
    for version in 0..=1 {
        for mechanism in ["PLAIN", SCRAM[0].0, SCRAM[1].0, "OAUTHBEARER"] {
            run.enter(site.door(SaslPlaintext, None));
            run.step_once(mechanism, version, &handshake(mechanism));
        }
        for mechanism in ["GSSAPI", "plain", ""] {
            run.enter(site.door(SaslPlaintext, None));
            run.step_once(&format!("{mechanism:?}"), version, &handshake(mechanism));
            run.is_open(
                &format!("after: {mechanism:?}"),
                ApiKey::SaslHandshake,
                version,
            );
        }
    }
}

fn by_plain(run: &mut Run, site: &Site) {
    run.case("PLAIN");
    let secret = password("ann");
    for version in 0..=2 {
        for (what, message) in [
            ("the password", plain("ann")),
            ("a wrong password", "\0ann\0wrong".to_owned()),
        ] {
            begin(run, site, "PLAIN");
            last(run, what, version, &message);
        }
    }
    for (what, message) in [
        ("no such user", plain("none")),
        ("no user", format!("\0\0{secret}")),
        ("no password", "\0ann\0".to_owned()),
        ("nothing", String::new()),
        ("two parts", format!("ann\0{secret}")),
        ("five parts", format!("\0ann\0{secret}\0a\0b")),
        ("in its own name", format!("ann\0ann\0{secret}")),
        ("in another's name", format!("{ADMIN}\0ann\0{secret}")),
    ] {
        begin(run, site, "PLAIN");
        last(run, what, 2, &message);
    }
}

/// Sends the first SCRAM message. Returns the next message and the expected server signature.
fn challenged(
    run: &mut Run,
    step: &str,
    version: i16,
    hash: ScramHash,
    secret: &str,
) -> (String, String) {
    let client = Client::new(hash, "ann", NONCE.to_owned());
    let answer = run
        .step_once(&format!("{step}, first"), version, &saying(&client.first()))
        .expect("an answer");
    client
        .answer(secret, std::str::from_utf8(&answer.auth_bytes).unwrap())
        .expect("a challenge")
}

fn by_scram(run: &mut Run, site: &Site) {
    for (mechanism, hash) in SCRAM {
        run.case(mechanism);
        for version in 0..=2 {
            begin(run, site, mechanism);
            let (message, proof) = challenged(run, "the password", version, hash, &password("ann"));
            let answer = run
                .step_once("the password", version, &saying(&message))
                .expect("an answer");
            assert_eq!(answer.auth_bytes, proof);
        }
        who(run, "signed in");
        begin(run, site, mechanism);
        let (message, _) = challenged(run, "a wrong password", 2, hash, "wrong");
        last(run, "a wrong password", 2, &message);
    }
}

fn scram_refused(run: &mut Run, site: &Site) {
    run.case("SCRAM that goes wrong");
    let (mechanism, hash) = SCRAM[1];
    for (what, message) in [
        ("no such user", "n,,n=none,r=abc"),
        ("a user of the other mechanism", "n,,n=viewer,r=abc"),
        ("in another's name", "n,a=admin,n=ann,r=abc"),
        ("channel binding", "p=tls-unique,,n=ann,r=abc"),
        ("no nonce", "n,,n=ann"),
        ("a delegation token", "n,,n=ann,r=abc,tokenauth=true"),
        ("nothing", ""),
    ] {
        begin(run, site, mechanism);
        last(run, what, 2, message);
    }
    for (what, message) in [
        ("an extension", "n,,n=ann,r=abc,x=y"),
        ("a client that could bind", "y,,n=ann,r=abc"),
    ] {
        begin(run, site, mechanism);
        run.step_once(what, 2, &saying(message));
    }
    begin(run, site, mechanism);
    let (earlier, _) = challenged(run, "the first message twice", 2, hash, &password("ann"));
    last(run, "the first message twice", 2, "n,,n=ann,r=abc");
    begin(run, site, mechanism);
    last(run, "the last message first", 2, &earlier);
    begin(run, site, mechanism);
    challenged(
        run,
        "the proof of an earlier exchange",
        2,
        hash,
        &password("ann"),
    );
    last(run, "the proof of an earlier exchange", 2, &earlier);
    begin(run, site, mechanism);
    let client = Client::new(hash, "ann", NONCE.to_owned());
    let challenge = run.ask(&saying(&client.first())).auth_bytes;
    let repeated = repeating(
        hash,
        &client.first(),
        std::str::from_utf8(&challenge).unwrap(),
    );
    run.step_once(
        "the nonce repeated, as by librdkafka before 2.6.1",
        2,
        &saying(&repeated),
    );
}

/// Builds a final client message that prepends the client nonce to the combined nonce, with a
/// matching proof.
fn repeating(hash: ScramHash, first: &str, challenge: &str) -> String {
    use base64::Engine as _;
    use ring::hmac;
    let base64 = base64::engine::general_purpose::STANDARD;
    let salted = super::users::credential("ann", hash).salted_password;
    let mac = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, key), text);
    let stored_key = ottla_security::scram::credential(hash, &salted, &[], 0).stored_key;
    let before = format!(
        "c=biws,r={NONCE}{}",
        &challenge[2..challenge.find(',').unwrap()]
    );
    let signature = mac(
        &stored_key,
        format!("{},{challenge},{before}", &first[3..]).as_bytes(),
    );
    let proof: Vec<u8> = mac(&salted, b"Client Key")
        .as_ref()
        .iter()
        .zip(signature.as_ref())
        .map(|(a, b)| a ^ b)
        .collect();
    format!("{before},p={}", base64.encode(proof))
}

/// After SaslHandshake v0, SASL messages are sent without a Kafka request header.
fn bare(run: &mut Run, site: &Site) {
    run.case("SASL without requests");
    let begin = |run: &mut Run, mechanism: &str| {
        run.enter(site.door(SaslPlaintext, None));
        run.ask_in(0, &handshake(mechanism));
    };
    begin(run, "PLAIN");
    run.bare("PLAIN", &plain("ann"));
    who(run, "signed in by PLAIN");
    begin(run, "PLAIN");
    run.bare("a wrong password", "\0ann\0wrong");
    begin(run, "PLAIN");
    run.step_once("a request instead", 1, &saying(&plain("ann")));
    let (mechanism, hash) = SCRAM[0];
    begin(run, mechanism);
    let client = Client::new(hash, "ann", NONCE.to_owned());
    let challenge = run
        .bare("SCRAM, first", &client.first())
        .expect("a challenge");
    let (message, proof) = client
        .answer(&password("ann"), std::str::from_utf8(&challenge).unwrap())
        .unwrap();
    assert_eq!(run.bare("SCRAM", &message), Some(proof.into()));
    who(run, "signed in by SCRAM");
}

fn out_of_order(run: &mut Run, site: &Site) {
    run.case("before the handshake");
    run.enter(site.door(SaslPlaintext, None));
    who(run, "Metadata");
    run.enter(site.door(SaslPlaintext, None));
    last(run, "a password", 2, &plain("ann"));
    run.enter(site.door(SaslPlaintext, None));
    run.bare("a password without a request", &plain("ann"));
    run.enter(site.door(SaslPlaintext, None));
    run.raw(
        "ApiVersions from the future",
        18,
        99,
        b"\0\0\0\x0d\0\x12\0\x63\0\0\0\x05\xff\xff\0\xff\xff",
    );
    run.is_open("ApiVersions", ApiKey::ApiVersions, 0);
    run.is_open("ApiVersions again", ApiKey::ApiVersions, 0);
    run.case("behind the handshake");
    begin(run, site, "PLAIN");
    who(run, "Metadata");
    begin(run, site, "PLAIN");
    run.step_once("another one", 1, &handshake("PLAIN"));
    run.is_open("after: another one", ApiKey::SaslHandshake, 1);
    begin(run, site, "PLAIN");
    run.step_once("ApiVersions", 0, &ApiVersionsRequest::default());
    run.is_open("after: ApiVersions", ApiKey::ApiVersions, 0);
    run.case("behind the login");
    run.enter(site.user("ann"));
    last(run, "a password", 2, &plain(ADMIN));
    who(run, "it is who it was");
}

/// Tests re-authentication (KIP-368).
fn again(run: &mut Run, site: &Site) {
    run.case("signing in again");
    let begin = |run: &mut Run, step: &str, mechanism: &str| {
        run.enter(site.user("ann"));
        run.step_once(step, 1, &handshake(mechanism));
    };
    begin(run, "as the same user", "PLAIN");
    last(run, "as the same user", 2, &plain("ann"));
    who(run, "it is who it was");
    for (what, message) in [
        ("as another user", plain(ADMIN)),
        ("with a wrong password", "\0ann\0wrong".to_owned()),
    ] {
        begin(run, what, "PLAIN");
        last(run, what, 2, &message);
    }
    begin(run, "by a mechanism that is not offered", "GSSAPI");
    begin(run, "by another mechanism", SCRAM[0].0);
    run.step_once("by another mechanism", 2, &saying("n,,n=ann,r=abc"));
    begin(run, "with a request in between", "PLAIN");
    who(run, "with a request in between");
}
