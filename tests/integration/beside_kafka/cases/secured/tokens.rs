//! OAUTHBEARER.

use serde_json::{Value, json};

use super::rights::{Topic, Write, with};
use super::sasl::{begin, handshake, last, saying, who};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

const MECHANISM: &str = "OAUTHBEARER";
/// Timestamps in 2020 and 2096.
const PAST: i64 = 1_600_000_000;
const FUTURE: i64 = 4_000_000_000;

pub fn cases(run: &mut Run, site: &Site) {
    with(run, site, &[(Write, Topic)]);
    accepted(run, site);
    refused(run, site);
}

fn header() -> Value {
    json!({"alg": "ES256", "kid": "one"})
}

/// Returns the claims of a valid token with `changes` applied. A null value removes a claim.
fn claims(changes: &Value) -> Value {
    let mut claims =
        json!({"sub": "ann", "iss": "issuer", "aud": "brokers", "iat": PAST, "exp": FUTURE});
    let all = claims.as_object_mut().unwrap();
    all.extend(changes.as_object().unwrap().clone());
    all.retain(|_, value| !value.is_null());
    claims
}

fn bearing(token: &str) -> String {
    format!("n,,\x01auth=Bearer {token}\x01\x01")
}

fn accepted(run: &mut Run, site: &Site) {
    run.case("tokens that are good");
    let token = |changes: Value| site.token(&header(), &claims(&changes));
    let good = token(json!({}));
    for version in 0..=2 {
        begin(run, site, MECHANISM);
        last(run, "a token", version, &bearing(&good));
    }
    who(run, "signed in");
    for (what, message) in [
        (
            "for several audiences",
            bearing(&token(json!({"aud": ["others", "brokers"]}))),
        ),
        (
            "in its own name",
            format!("n,a=ann,\x01auth=Bearer {good}\x01\x01"),
        ),
        (
            "with an extension",
            format!("n,,\x01auth=bearer {good}\x01team=a\x01\x01"),
        ),
    ] {
        begin(run, site, MECHANISM);
        last(run, what, 2, &message);
    }
    for (what, user) in [
        ("again, as the same user", "ann"),
        ("again, as another user", "viewer"),
    ] {
        begin(run, site, MECHANISM);
        run.ask(&saying(&bearing(&good)));
        run.ask(&handshake(MECHANISM));
        last(run, what, 2, &bearing(&token(json!({"sub": user}))));
    }
    begin(run, site, MECHANISM);
    run.step_once(
        "without the time of issue",
        2,
        &saying(&bearing(&token(json!({"iat": null})))),
    );
}

fn refused(run: &mut Run, site: &Site) {
    run.case("tokens that are refused");
    let token = |changes: Value| site.token(&header(), &claims(&changes));
    let headed = |header: Value| site.token(&header, &claims(&json!({})));
    let (good, other) = (token(json!({})), token(json!({"sub": "viewer"})));
    // Split the token at the last dot into the signed part and the signature.
    let split = |token: &str| {
        token
            .rsplit_once('.')
            .map(|(front, back)| (front.to_owned(), back.to_owned()))
            .unwrap()
    };
    for (what, token) in [
        ("expired", token(json!({"exp": PAST + 1}))),
        ("without expiry", token(json!({"exp": null}))),
        ("not valid yet", token(json!({"nbf": FUTURE - 1}))),
        ("of another issuer", token(json!({"iss": "other"}))),
        ("for another audience", token(json!({"aud": "others"}))),
        ("without a user", token(json!({"sub": null}))),
        (
            "of an unknown key",
            headed(json!({"alg": "ES256", "kid": "two"})),
        ),
        (
            "not signed",
            format!(
                "{}.",
                split(&headed(json!({"alg": "none", "kid": "one"}))).0
            ),
        ),
        (
            "with changed claims",
            format!("{}.{}", split(&other).0, split(&good).1),
        ),
        ("no JWT", "abc".to_owned()),
    ] {
        begin(run, site, MECHANISM);
        run.step_once(what, 2, &saying(&bearing(&token)));
        last(run, &format!("{what}, confirmed"), 2, "\x01");
    }
    for (what, message) in [
        ("no message of the mechanism", "abc"),
        ("no token", "n,,\x01team=a\x01\x01"),
    ] {
        begin(run, site, MECHANISM);
        last(run, what, 2, message);
    }
    begin(run, site, MECHANISM);
    run.step_once(
        "in another's name",
        2,
        &saying(&format!("n,a=admin,\x01auth=Bearer {good}\x01\x01")),
    );
}
