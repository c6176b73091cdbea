//! Validates signed JSON Web Tokens (RFC 7519) against public keys (RFC 7517). Error messages never
//! include the token.

mod provider;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD_INDIFFERENT as BASE64;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use ottla_base::ids::Timestamp;
use ottla_config::Oauth;
use ottla_state::access::is_plain_name;
use serde::Deserialize;
use serde_json::Value;

/// The maximum token size. It exceeds what issuers send, but is small enough to parse safely before
/// the signature is verified.
const TOKEN_BYTES_MAX: usize = 64 << 10;

/// The public keys of an issuer.
#[derive(Debug, Default)]
pub(super) struct KeySet {
    usable: Vec<Key>,
    /// The total number of keys in the set, including encryption keys and keys of unknown types.
    listed: usize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Key {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

/// The reason why a token was rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    /// The token may be valid.
    #[error("the token cannot be checked, because oauth.jwks cannot be fetched")]
    NoKeys,
    #[error("the token's key is not among the issuer's (oauth.jwks)")]
    UnknownKey,
    #[error("the token has a wrong signature")]
    WrongSignature,
    #[error("the token {0}")]
    Invalid(&'static str),
}

/// The claims of a valid token.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Claims {
    pub(super) user: String,
    /// The end of the session: the token's expiry time, plus the allowed clock skew if the token
    /// already appears to have expired.
    pub(super) ends: Timestamp,
}

impl KeySet {
    /// Parses a JSON Web Key Set. A set without usable keys is valid and revokes all previous keys.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }
        let text = ottla_config::lenient::decode(bytes).map_err(|error| error.to_string())?;
        let set = serde_json::from_str::<Set>(&text);
        let Set { keys } =
            set.map_err(|error| format!("invalid JSON Web Key Set at line {}", error.line()))?;
        let listed = keys.len();

        // Remove null members, which some issuers write for unused fields. Skip keys that do not
        // parse, since other key types may have different members.
        let read = |mut key: Value| {
            key.as_object_mut()?.retain(|_, member| !member.is_null());
            serde_json::from_value(key).ok()
        };
        let mut keys: Vec<Key> = keys.into_iter().filter_map(read).collect();
        keys.retain(|key| {
            ["RSA", "EC", "OKP"].contains(&&*key.kty)
                && key.usage.as_deref().is_none_or(|it| it == "sig")
        });
        Ok(Self {
            usable: keys,
            listed,
        })
    }

    /// Returns whether the set has keys but no signing key, which usually means that the wrong file
    /// is configured.
    pub(super) fn has_only_unusable(&self) -> bool {
        self.usable.is_empty() && self.listed > 0
    }

    pub(super) fn check(
        &self,
        token: &str,
        rules: &Oauth,
        now: Timestamp,
    ) -> Result<Claims, TokenError> {
        let malformed = TokenError::Invalid("is not signed, or is not a JWT");
        let header = (token.len() <= TOKEN_BYTES_MAX).then(|| jsonwebtoken::decode_header(token));
        let Some(Ok(header)) = header else {
            return Err(malformed);
        };
        if header.crit.is_some() {
            return Err(TokenError::Invalid("has critical extensions"));
        }
        // An attacker could use the public key as the shared secret.
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(TokenError::Invalid(
                "is not signed with a public key's algorithm",
            ));
        }

        let mut keys = self
            .usable
            .iter()
            .filter(|key| header.kid.is_none() || key.kid == header.kid)
            .peekable();
        keys.peek().ok_or(TokenError::UnknownKey)?;
        // The library would read the system's clock, and knows only the standard claims.
        let mut validation = Validation::new(header.alg);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        provider::install();
        for key in keys.filter_map(|key| key.for_algorithm(header.alg)) {
            match jsonwebtoken::decode::<Value>(token, &key, &validation) {
                Ok(verified) => return check_claims(&verified.claims, rules, now),
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
                Err(_) => return Err(malformed),
            }
        }
        Err(TokenError::WrongSignature)
    }
}

impl Key {
    /// Returns the key if it may verify signatures of `algorithm`.
    fn for_algorithm(&self, algorithm: Algorithm) -> Option<DecodingKey> {
        if (self.alg.as_ref()).is_some_and(|it| it.parse().ok() != Some(algorithm)) {
            return None;
        }
        let bytes = |text: &str| BASE64.decode(text).ok();
        match (&*self.kty, &*self.crv, algorithm) {
            ("RSA", ..) if algorithm.family() == AlgorithmFamily::Rsa => {
                // Strip leading zeros, because Java prepends a sign byte.
                let number = |it: Vec<u8>| Vec::from_iter(it.into_iter().skip_while(|it| *it == 0));
                let (n, e) = (number(bytes(&self.n)?), number(bytes(&self.e)?));
                Some(DecodingKey::from_rsa_raw_components(&n, &e))
            }
            ("EC", "P-256", Algorithm::ES256) | ("EC", "P-384", Algorithm::ES384) => {
                // The prefix 4 marks an uncompressed point.
                let point = [vec![4], bytes(&self.x)?, bytes(&self.y)?].concat();
                Some(DecodingKey::from_ec_der(&point))
            }
            ("OKP", "Ed25519", Algorithm::EdDSA) => {
                Some(DecodingKey::from_ed_der(&bytes(&self.x)?))
            }
            _ => None,
        }
    }
}

fn check_claims(claims: &Value, oauth: &Oauth, now: Timestamp) -> Result<Claims, TokenError> {
    let require = |holds: bool, otherwise| {
        if holds {
            Ok(())
        } else {
            Err(TokenError::Invalid(otherwise))
        }
    };
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    let time = |name: &str| {
        claims[name]
            .as_f64()
            .map(|seconds| (seconds * 1000.0) as i64)
    };
    let skew = i64::from(oauth.clock_skew_seconds) * 1000;
    let expiry = time("exp").ok_or(TokenError::Invalid("has no expiry"))?;
    let ends = if now.0 < expiry {
        expiry
    } else {
        expiry.saturating_add(skew)
    };
    require(now.0 < ends, "has expired")?;
    require(
        claims.get("nbf").is_none() || time("nbf").is_some_and(|from| from <= now.0 + skew),
        "is not valid yet",
    )?;

    let issuer = claims["iss"].as_str();
    require(
        issuer.is_some() && issuer == oauth.issuer.as_deref(),
        "is of another issuer (oauth.issuer)",
    )?;
    let audience = &claims[&oauth.audience_claim];
    let audience = audience
        .as_array()
        .map_or(std::slice::from_ref(audience), Vec::as_slice);
    let is_for_us = audience
        .iter()
        .any(|named| oauth.audience.iter().any(|ours| named == ours));
    require(is_for_us, "is for another audience (oauth.audience)")?;

    let user = claims[&oauth.principal_claim]
        .as_str()
        .filter(|user| !user.trim().is_empty() && is_plain_name(user));
    let user = user.ok_or(TokenError::Invalid("names no user (oauth.principal_claim)"))?;
    Ok(Claims {
        user: user.to_owned(),
        ends: Timestamp(ends),
    })
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    #[test]
    fn verdicts_agree_with_pyjwt_for_every_algorithm() {
        let text = include_str!("../../../tests/golden/jwt/tokens.json");
        let keys = KeySet::parse(text.as_bytes()).unwrap();
        let recorded: Value = serde_json::from_str(text).unwrap();
        let now = Timestamp(recorded["now"].as_i64().unwrap() * 1000);
        let rules = Oauth {
            issuer: Some("us".into()),
            audience: vec!["kafka".into()],
            ..Oauth::default()
        };

        let mut accepted = 0;
        for (token, is_valid) in recorded["verdicts"].as_object().unwrap() {
            let ours = keys.check(token, &rules, now);
            assert_eq!(ours.is_ok(), *is_valid, "{token}: {ours:?}");
            accepted += usize::from(ours.is_ok());
        }
        assert_eq!(accepted, 12);
    }

    #[test]
    fn a_token_needs_a_valid_signature_lifetime_issuer_audience_and_subject() {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let key = json!({"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": BASE64.encode(pair.public_key())});
        let keys = KeySet::parse(json!({"keys": [key]}).to_string().as_bytes()).unwrap();
        let rules = Oauth {
            issuer: Some("us".into()),
            audience: vec!["kafka".into()],
            ..Oauth::default()
        };
        let part = |value: &Value| BASE64.encode(value.to_string());
        let sign = |header: &Value, claims: &Value| {
            let signed = format!("{}.{}", part(header), part(claims));
            format!("{signed}.{}", BASE64.encode(pair.sign(signed.as_bytes())))
        };
        let check = |token: &str| {
            keys.check(token, &rules, Timestamp(1_000_000))
                .map_err(|why| why.to_string())
        };
        let header = json!({"alg": "EdDSA", "kid": "one"});
        let claims =
            json!({"sub": "ann", "iss": "us", "aud": ["other", "kafka"], "exp": 980, "nbf": 1020});
        let good = sign(&header, &claims);
        assert_eq!(
            check(&good),
            Ok(Claims {
                user: "ann".into(),
                ends: Timestamp(1_010_000)
            })
        );
        let with = |name: &str, value: Value| {
            let mut claims = claims.clone();
            claims[name] = value;
            claims
        };
        for (token, told) in [
            (sign(&header, &with("exp", json!(970))), "has expired"),
            (sign(&header, &with("exp", json!("never"))), "has no expiry"),
            (sign(&header, &with("nbf", json!(1031))), "not valid yet"),
            (sign(&header, &with("nbf", json!("1031"))), "not valid yet"),
            (sign(&header, &with("iss", json!("them"))), "another issuer"),
            (sign(&header, &with("aud", Value::Null)), "another audience"),
            (sign(&header, &with("sub", json!(" "))), "names no user"),
            (sign(&header, &json!({})), "has no expiry"),
            (sign(&header, &json!([])), "not a JWT"),
            (
                sign(&json!({"alg": "EdDSA", "kid": "two"}), &claims),
                "not among",
            ),
            (
                sign(&json!({"alg": "EdDSA", "crit": ["b64"]}), &claims),
                "critical",
            ),
            (sign(&json!({"alg": "HS256"}), &claims), "not signed"),
            (sign(&json!({"alg": "ES256"}), &claims), "wrong signature"),
            (
                format!("{}.{}.", part(&json!({"alg": "none"})), part(&claims)),
                "not signed",
            ),
            (
                good.replace(&part(&claims), &part(&with("sub", json!("root")))),
                "wrong signature",
            ),
            ("a.b".to_owned(), "not a JWT"),
        ] {
            assert!(
                check(&token).unwrap_err().contains(told),
                "{told}: {:?}",
                check(&token)
            );
        }
    }
}
