//! OAUTHBEARER: forged tokens, an issuer that changes its keys, and the end of a session.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::time::Instant;

use ring::hmac;
use serde_json::{Value, json};

use crate::security::kit::{bearer, bearer_message, begin, message, say, until};
use crate::security::requests::{is_served, is_unrestricted};
use crate::security::site::{
    SASL, Site, claims, days, header, key_set, now_ms, public_key, signed, token, unsigned,
    with_signature,
};

fn changed(name: &str, value: Value) -> Value {
    let mut claims = claims("root");
    claims[name] = value;
    claims
}

#[test]
fn an_invalid_token_is_rejected_and_the_reason_appears_only_in_the_log() {
    let site = Site::new();
    let broker = site.process(&[SASL, ("SECURITY_SUPER_USERS", "User:root")]);
    let (root, of_ann) = (claims("root"), token("ann"));
    let as_secret = unsigned(&json!({"alg": "HS256", "kid": "1"}), &root);
    let mac = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, &public_key(1)),
        as_secret.as_bytes(),
    );
    let with = |name, value| signed(&header(1), &changed(name, value), 1);
    for (forged, logged) in [
        (
            with_signature(&unsigned(&json!({"alg": "none"}), &root), ""),
            "not signed",
        ),
        (with_signature(&as_secret, mac), "not signed"),
        (signed(&header(2), &root, 2), "not among the issuer's"),
        (signed(&header(1), &root, 2), "wrong signature"),
        (
            format!(
                "{}.{}",
                unsigned(&header(1), &root),
                of_ann.rsplit('.').next().unwrap()
            ),
            "wrong signature",
        ),
        (with("exp", json!(days(-1..0).start)), "has expired"),
        (with("exp", Value::Null), "has no expiry"),
        (with("nbf", json!(days(0..1).end)), "not valid yet"),
        (with("iss", json!("another")), "another issuer"),
        (with("aud", json!(["shop"])), "another audience"),
        (with("sub", json!(["root"])), "is not a JWT"),
        (with("sub", json!(7)), "names no user"),
        (with("sub", json!("root\n")), "names no user"),
        (with("sub", json!("r".repeat(40_000))), "names no user"),
    ] {
        assert_eq!(
            bearer(&mut broker.connect(), &forged).unwrap_err(),
            r#"{"status":"invalid_token"}"#,
            "{logged}"
        );
        broker.wait_for_line(&["authentication failed", logged]);
    }
    for (token, is_super) in [(token("root"), true), (of_ann.clone(), false)] {
        let mut client = broker.connect();
        bearer(&mut client, &token).unwrap();
        assert_eq!(is_unrestricted(&mut client), is_super);
    }
    let mut client = broker.connect();
    begin(&mut client, "OAUTHBEARER");
    say(
        &mut client,
        &format!("n,a=root,\x01auth=Bearer {of_ann}\x01\x01"),
    )
    .unwrap();
    assert!(
        !is_served(&mut client),
        "a refusal that is not confirmed is no login"
    );
    broker.wait_for_line(&[
        "authentication failed",
        "the authorization id names another user",
    ]);
}

/// The key of an issuer that does not respond.
const OUTAGE: u8 = 0;

/// An issuer on a free port, which publishes one key at a time.
struct Issuer {
    url: String,
    key: Arc<AtomicU8>,
    fetches: Arc<AtomicU64>,
}

impl Issuer {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let (key, fetches) = (Arc::new(AtomicU8::new(1)), Arc::new(AtomicU64::new(0)));
        let this = Self {
            url,
            key: Arc::clone(&key),
            fetches: Arc::clone(&fetches),
        };
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                BufReader::new(&stream)
                    .lines()
                    .map_while(Result::ok)
                    .find(String::is_empty);
                fetches.fetch_add(1, SeqCst);
                let keys = match key.load(SeqCst) {
                    OUTAGE => continue,
                    key => key_set(key),
                };
                // A broker that is shutting down does not read the response.
                drop(write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{keys}",
                    keys.len()
                ));
            }
        });
        this
    }
}

#[test]
fn a_rotated_issuer_key_is_fetched_and_jwks_requests_are_rate_limited() {
    let (site, issuer, began) = (Site::new(), Issuer::start(), Instant::now());
    let broker = site.server(&[SASL, ("OAUTH_JWKS", &issuer.url)]);
    let sign_in = |key| {
        let mut client = broker.connect();
        bearer(&mut client, &signed(&header(key), &claims("ann"), key))
            .ok()
            .map(|_| client)
    };
    let mut early = until("the first key is taken", || sign_in(1));
    assert!(sign_in(2).is_none());

    issuer.key.store(2, SeqCst);
    until("the new key is taken", || sign_in(2));
    assert!(sign_in(1).is_none(), "the issuer has withdrawn it");
    assert!(
        is_served(&mut early),
        "a session lasts as long as its token"
    );
    assert!(issuer.fetches.load(SeqCst) <= 1 + began.elapsed().as_secs() / 5);
}

#[test]
fn a_broker_without_the_issuers_keys_closes_the_connection_instead_of_rejecting_a_token() {
    let (site, issuer) = (Site::new(), Issuer::start());
    issuer.key.store(OUTAGE, SeqCst);
    let broker = site.server(&[SASL, ("OAUTH_JWKS", &issuer.url)]);
    let mut client = broker.connect();
    begin(&mut client, "OAUTHBEARER");
    assert_eq!(
        client.try_ask(&message(&bearer_message(&token("ann")))),
        None
    );
    assert!(broker.context().security.lacks_token_keys());

    issuer.key.store(1, SeqCst);
    until("the keys are fetched", || {
        (!broker.context().security.lacks_token_keys()).then_some(())
    });
    bearer(&mut broker.connect(), &token("ann")).unwrap();
}

#[test]
fn the_audience_can_be_in_another_claim() {
    let site = Site::new();
    let broker = site.server(&[SASL, ("OAUTH_AUDIENCE_CLAIM", "client_id")]);
    let mut claims = claims("ann");
    assert!(bearer(&mut broker.connect(), &signed(&header(1), &claims, 1)).is_err());
    claims["client_id"] = claims["aud"].take();
    bearer(&mut broker.connect(), &signed(&header(1), &claims, 1)).unwrap();
}

#[test]
fn a_session_expires_with_its_token_unless_the_client_reauthenticates() {
    let site = Site::new();
    let broker = site.server(&[SASL, ("OAUTH_CLOCK_SKEW_SECONDS", "0")]);
    // On a slow machine a token may expire before the login. The next one then lasts longer.
    let mut seconds = 1;
    let (mut renewing, mut expiring, expiry) = until("a short token is taken twice", || {
        seconds += 1;
        let expiry = now_ms() / 1000 + seconds;
        let short = signed(&header(1), &changed("exp", json!(expiry)), 1);
        let (mut first, mut second) = (broker.connect(), broker.connect());
        bearer(&mut first, &short).ok()?;
        assert!((1..=seconds * 1000).contains(&bearer(&mut second, &short).ok()?));
        Some((first, second, expiry))
    });
    assert!(bearer(&mut renewing, &token("root")).unwrap() > 3_600_000);
    until("the session ends", || {
        (!is_served(&mut expiring)).then_some(())
    });
    assert!(now_ms() >= expiry * 1000 - 100, "and not before its token");
    assert!(is_served(&mut renewing));
}
