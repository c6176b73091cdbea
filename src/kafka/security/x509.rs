//! Helpers for inspecting X.509 certificates, and for rewriting certificates that webpki cannot
//! parse into a form that it can verify.

use std::borrow::Cow;
use std::ops::Range;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use x509_parser::oid_registry::{OID_PKCS1_RSASSAPSS, OID_X509_EXT_SUBJECT_ALT_NAME};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;
use yasna::models::ObjectIdentifier;
use yasna::{Tag, TagClass};

const SUBJECT_ALT_NAME: [u64; 4] = [2, 5, 29, 17];
const DNS_NAME: Tag = Tag {
    tag_class: TagClass::ContextSpecific,
    tag_number: 2,
};
/// The explicitly tagged fields of a TBSCertificate (RFC 5280, section 4.1).
const VERSION: Tag = Tag {
    tag_class: TagClass::ContextSpecific,
    tag_number: 0,
};
const EXTENSIONS: Tag = Tag {
    tag_class: TagClass::ContextSpecific,
    tag_number: 3,
};

const SUPPORTED_KEYS: &str =
    "issue a certificate with an RSA (2048 to 4096 bits), P-256, P-384 or Ed25519 key";

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der)
        .ok()
        .filter(|(rest, _)| rest.is_empty())
        .map(|(_, certificate)| certificate)
}

/// Returns a certificate's expiry time in seconds since the Unix epoch.
pub(super) fn expiry(certificate: &X509Certificate<'_>) -> i64 {
    certificate.validity().not_after.timestamp()
}

pub(super) fn is_v1(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1
}

/// Returns whether the certificate's issuer name equals the subject of `issuer`. Does not verify
/// the signature.
pub(super) fn has_issuer_name(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> bool {
    certificate.issuer().as_raw() == issuer.subject().as_raw()
}

/// Returns whether a trusted certificate may sign others: it has `CA:TRUE` or is a self-signed
/// X.509 v1 root.
pub(super) fn is_authority(
    certificate: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    if !is_v1(certificate) {
        return matches!(certificate.basic_constraints(), Ok(Some(constraints)) if constraints.value.ca);
    }

    let key = &certificate.public_key().subject_public_key.data;
    let (message, signature) = (
        certificate.tbs_certificate.as_ref(),
        &certificate.signature_value.data,
    );
    let is_self_signed = algorithms
        .iter()
        .any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok());
    // `ring` cannot verify SHA-1 signatures, which are common in old roots, or RSA-PSS signatures
    // with a long salt.
    let is_unverifiable = unsupported_signature(certificate).is_some()
        || certificate.signature_algorithm.algorithm == OID_PKCS1_RSASSAPSS;
    has_issuer_name(certificate, certificate) && (is_self_signed || is_unverifiable)
}

/// Returns the cause and the fix if the crypto provider cannot use a certificate's key.
pub(super) fn unsupported_key(
    certificate: &X509Certificate<'_>,
    rsa_bits_max: usize,
) -> Option<String> {
    let key = certificate.public_key();
    let curve = key
        .algorithm
        .parameters
        .as_ref()
        .and_then(|it| it.as_oid().ok())
        .map(|it| it.to_id_string());
    let kind = match (
        key.algorithm.algorithm.to_id_string().as_str(),
        curve.as_deref(),
    ) {
        ("1.2.840.113549.1.1.1", _) => {
            let Ok(PublicKey::RSA(rsa)) = key.parsed() else {
                return None;
            };
            let bits = 8 * rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
            (!(2048..=rsa_bits_max).contains(&bits))
                .then(|| format!("an RSA key of {bits} bits"))?
        }
        ("1.2.840.10045.2.1", Some("1.2.840.10045.3.1.7" | "1.3.132.0.34"))
        | ("1.3.101.112", _) => return None,
        ("1.2.840.10045.2.1", Some("1.3.132.0.35")) => "a P-521 key".to_owned(),
        ("1.2.840.10045.2.1", Some(curve)) => format!("a key on the curve {curve}"),
        ("1.2.840.10045.2.1", None) => "an EC key with explicit curve parameters".to_owned(),
        ("1.2.840.10040.4.1", _) => "a DSA key".to_owned(),
        ("1.2.840.113549.1.1.10", _) => "an RSA-PSS key".to_owned(),
        ("1.3.101.113", _) => "an Ed448 key".to_owned(),
        (other, _) => format!("a key of type {other}"),
    };
    Some(format!(
        "has {kind}, which is not supported: {SUPPORTED_KEYS}"
    ))
}

/// Returns the cause and the fix if the crypto provider cannot verify the signature on a
/// certificate.
pub(super) fn unsupported_signature(certificate: &X509Certificate<'_>) -> Option<String> {
    let algorithm = match certificate
        .signature_algorithm
        .algorithm
        .to_id_string()
        .as_str()
    {
        "1.2.840.113549.1.1.4" => "MD5",
        "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" | "1.2.840.10040.4.3" | "1.3.14.3.2.29" => {
            "SHA-1"
        }
        "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" => "SHA-224",
        "1.2.840.10045.4.3.4" => "ECDSA and SHA-512",
        _ => return None,
    };
    Some(format!(
        "is signed with {algorithm}, which is not supported: sign it again with SHA-256 or SHA-384"
    ))
}

/// Controls when the subject's CN is used in place of a missing subjectAltName.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommonNameFallback {
    Never,
    /// Use the CN only in X.509 v1 certificates, which cannot have a subjectAltName.
    InV1,
    /// Use the CN whenever the subjectAltName has no DNS name, as Java's host name verification
    /// does.
    Always,
}

/// A certificate in the form that webpki accepts: version 3, with its host name in a
/// subjectAltName.
pub(super) struct NormalizedCertificate<'a> {
    der: Cow<'a, [u8]>,
    /// The byte range of the TBSCertificate in `der`, if the certificate was rewritten.
    rewritten: Option<Range<usize>>,
}

impl<'a> NormalizedCertificate<'a> {
    pub(super) fn new(
        der: &'a [u8],
        certificate: &X509Certificate<'_>,
        common_name: CommonNameFallback,
    ) -> Option<Self> {
        let is_v1 = is_v1(certificate);
        let uses_common_name = match common_name {
            CommonNameFallback::Never => false,
            CommonNameFallback::InV1 => is_v1,
            CommonNameFallback::Always => {
                certificate.subject_alternative_name().is_ok_and(|names| {
                    names.is_none_or(|it| {
                        !it.value
                            .general_names
                            .iter()
                            .any(|it| matches!(it, GeneralName::DNSName(_)))
                    })
                })
            }
        };
        let alt_name = uses_common_name
            .then(|| alt_name_extension(certificate))
            .flatten();
        if !is_v1 && alt_name.is_none() {
            return Some(Self {
                der: der.into(),
                rewritten: None,
            });
        }

        let tbs = as_v3(certificate.tbs_certificate.as_ref(), is_v1, alt_name)?;
        let mut parts = items(der)?;
        *parts.first_mut()? = tbs;
        let der = sequence(&parts);
        let start = der.len() - parts.iter().map(Vec::len).sum::<usize>();
        Some(Self {
            der: der.into(),
            rewritten: Some(start..start + parts[0].len()),
        })
    }

    /// Returns the rewritten TBSCertificate, if any. The certificate's signature still covers the
    /// original one.
    pub(super) fn rewritten(&self) -> Option<&[u8]> {
        self.rewritten.clone().map(|range| &self.der[range])
    }

    pub(super) fn certificate(&self) -> CertificateDer<'_> {
        CertificateDer::from(&*self.der)
    }
}

fn as_v3(tbs: &[u8], is_v1: bool, alt_name: Option<Vec<u8>>) -> Option<Vec<u8>> {
    let has_tag = |field: &[u8], tag| {
        yasna::parse_der(field, |it| it.read_tagged_der()).is_ok_and(|it| it.tag() == tag)
    };
    let mut fields = items(tbs)?;
    fields.retain(|field| !has_tag(field, VERSION));
    fields.insert(
        0,
        yasna::construct_der(|out| out.write_tagged(VERSION, |out| out.write_u8(2))),
    );

    let mut extensions = match fields.pop_if(|last| has_tag(last, EXTENSIONS)) {
        Some(_) if is_v1 => return None,
        Some(field) => items(
            &yasna::parse_der(&field, |it| it.read_tagged(EXTENSIONS, |it| it.read_der())).ok()?,
        )?,
        None => Vec::new(),
    };
    if let Some(alt_name) = alt_name {
        let id = |extension: &[u8]| items(extension).and_then(|it| it.into_iter().next());
        extensions.retain(|extension| id(extension) != id(&alt_name));
        extensions.push(alt_name);
    }
    if !extensions.is_empty() {
        let extensions = sequence(&extensions);
        fields.push(yasna::construct_der(|out| {
            out.write_tagged(EXTENSIONS, |out| out.write_der(&extensions))
        }));
    }
    Some(sequence(&fields))
}

/// Returns the certificate's subjectAltName extension with the most specific CN added as a DNS
/// name, or `None` if the CN is not a valid host name.
fn alt_name_extension(certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    let is_host = |name: &&str| {
        name.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._*".contains(&byte))
    };
    let name = certificate
        .subject()
        .iter_common_name()
        .last()?
        .as_str()
        .ok()
        .filter(is_host)?;
    let present = certificate
        .get_extension_unique(&OID_X509_EXT_SUBJECT_ALT_NAME)
        .ok()?;
    let mut names = present.map_or(Some(Vec::new()), |extension| items(extension.value))?;
    names.push(yasna::construct_der(|out| {
        out.write_tagged_implicit(DNS_NAME, |out| out.write_bytes(name.as_bytes()))
    }));
    let names = sequence(&names);
    Some(yasna::construct_der(|out| {
        out.write_sequence(|out| {
            out.next()
                .write_oid(&ObjectIdentifier::from_slice(&SUBJECT_ALT_NAME));
            out.next().write_bytes(&names);
        });
    }))
}

/// Returns the encoded items of a DER sequence.
pub(super) fn items(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(der, |reader| {
        reader.collect_sequence_of(|item| item.read_der())
    })
    .ok()
}

pub(super) fn sequence(items: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|out| {
        out.write_sequence(|out| items.iter().for_each(|item| out.next().write_der(item)))
    })
}
