//! Validates signed JSON Web Tokens (RFC 7519) against public keys (RFC 7517). Error messages never
//! include the token.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD_INDIFFERENT as BASE64;
use ottla_base::ids::Timestamp;
use ottla_config::Oauth;
use ottla_state::access::is_plain_name;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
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

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<serde::de::IgnoredAny>,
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
        let malformed = || TokenError::Invalid("is no signed JWT");
        let (signed, signature) = token
            .rsplit_once('.')
            .filter(|_| token.len() <= TOKEN_BYTES_MAX)
            .ok_or_else(malformed)?;
        let (header, claims) = signed.split_once('.').ok_or_else(malformed)?;
        let decode = |part: &str| BASE64.decode(part).map_err(|_| malformed());
        let header: Header = serde_json::from_slice(&decode(header)?).map_err(|_| malformed())?;
        if header.crit.is_some() {
            return Err(TokenError::Invalid("has critical extensions"));
        }

        let algorithm = Algorithm::by_name(&header.alg).ok_or(TokenError::Invalid(
            "is not signed with a public key's algorithm",
        ))?;
        let mut keys = self
            .usable
            .iter()
            .filter(|key| header.kid.is_none() || key.kid == header.kid)
            .peekable();
        keys.peek().ok_or(TokenError::UnknownKey)?;
        let signature = decode(signature)?;
        let mut keys = keys.filter(|key| key.alg.as_ref().is_none_or(|alg| *alg == header.alg));
        if !keys.any(|key| {
            algorithm
                .verify(key, signed.as_bytes(), &signature)
                .is_some()
        }) {
            return Err(TokenError::WrongSignature);
        }
        check_claims(
            &serde_json::from_slice(&decode(claims)?).map_err(|_| malformed())?,
            rules,
            now,
        )
    }
}

/// A supported signature algorithm. `none` and the shared-secret (HMAC) algorithms are excluded,
/// because an attacker could use the public key as the secret.
enum Algorithm {
    Rsa(&'static RsaParameters),
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

impl Algorithm {
    fn by_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => Self::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED),
            "EdDSA" => Self::Curve("Ed25519", &signature::ED25519),
            _ => return None,
        })
    }

    fn verify(&self, key: &Key, message: &[u8], signature: &[u8]) -> Option<()> {
        let bytes = |text: &str| BASE64.decode(text).ok();
        // Strip leading zeros, because Java prepends a sign byte.
        let number = |text: &str| {
            Some(
                bytes(text)?
                    .into_iter()
                    .skip_while(|byte| *byte == 0)
                    .collect::<Vec<_>>(),
            )
        };
        match (self, &*key.kty) {
            (Self::Rsa(parameters), "RSA") => RsaPublicKeyComponents {
                n: number(&key.n)?,
                e: number(&key.e)?,
            }
            .verify(parameters, message, signature)
            .ok(),
            (Self::Curve(curve, algorithm), "EC" | "OKP") if *curve == key.crv => {
                // The prefix 4 marks an uncompressed point.
                let point = if key.kty == "EC" {
                    [vec![4], bytes(&key.x)?, bytes(&key.y)?].concat()
                } else {
                    bytes(&key.x)?
                };
                UnparsedPublicKey::new(*algorithm, point)
                    .verify(message, signature)
                    .ok()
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
    fn verdicts_agree_with_the_jsonwebtoken_crate() {
        use jsonwebtoken::{Algorithm as Theirs, DecodingKey, EncodingKey, Validation};

        let rules = Oauth {
            issuer: Some("us".into()),
            audience: vec!["kafka".into()],
            ..Oauth::default()
        };
        let now = jsonwebtoken::get_current_timestamp().cast_signed();
        for (algorithm, curve, kind) in [
            (Theirs::ES256, "P-256", &rcgen::PKCS_ECDSA_P256_SHA256),
            (Theirs::ES384, "P-384", &rcgen::PKCS_ECDSA_P384_SHA384),
        ] {
            let [pair, foreign] = [(); 2].map(|()| rcgen::KeyPair::generate_for(kind).unwrap());
            let point = pair.public_key_raw();
            let (x, y) = point[1..].split_at(point.len() / 2);
            let [x, y] = [x, y].map(|it| BASE64.encode(it));
            let set = json!({"keys": [{"kty": "EC", "crv": curve, "x": x, "y": y}]});
            let keys = KeySet::parse(set.to_string().as_bytes()).unwrap();
            let mut validation = Validation::new(algorithm);
            validation.set_issuer(&["us"]);
            validation.set_audience(&["kafka"]);
            validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
            validation.validate_nbf = true;

            for (signer, name, value, is_valid) in [
                (&pair, "nbf", json!(now - 3600), true),
                (&pair, "aud", json!(["other", "kafka"]), true),
                (&foreign, "aud", json!("kafka"), false),
                (&pair, "aud", json!(["other"]), false),
                (&pair, "iss", json!("them"), false),
                (&pair, "exp", json!(now - 3600), false),
                (&pair, "exp", json!(null), false),
                (&pair, "nbf", json!(now + 3600), false),
                (&pair, "sub", json!(null), false),
            ] {
                let mut claims =
                    json!({"sub": "a", "iss": "us", "aud": "kafka", "exp": now + 7200});
                claims[name] = value;
                let header = jsonwebtoken::Header::new(algorithm);
                let key = EncodingKey::from_ec_der(signer.serialized_der());
                let token = jsonwebtoken::encode(&header, &claims, &key).unwrap();
                let key = DecodingKey::from_ec_der(point);
                let theirs = jsonwebtoken::decode::<Value>(&token, &key, &validation);
                let ours = keys.check(&token, &rules, Timestamp(now * 1000));
                assert_eq!([ours.is_ok(), theirs.is_ok()], [is_valid; 2], "{claims}");
            }
        }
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
            (sign(&header, &json!([])), "has no expiry"),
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
            ("a.b".to_owned(), "no signed JWT"),
        ] {
            assert!(
                check(&token).unwrap_err().contains(told),
                "{told}: {:?}",
                check(&token)
            );
        }
    }
}
