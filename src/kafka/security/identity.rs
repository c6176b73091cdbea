//! The certificate chain and the private key that this process presents in a TLS handshake.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use x509_parser::prelude::X509Certificate;
use yasna::Tag;

use crate::{pem, x509};

/// The maximum RSA key size that `ring` supports for signing.
const RSA_BITS_MAX: usize = 4096;

/// A file's path (for error messages) and its contents.
pub(super) type File<'a> = (&'a Path, &'a [u8]);

pub(super) struct Identity(Arc<CertifiedKey>);

impl Identity {
    /// Parses a certificate chain and its private key. The certificates may be in any order; the
    /// one that matches the key is the leaf.
    pub(super) fn parse(
        (cert_path, cert): File<'_>,
        (key_path, key): File<'_>,
        provider: &CryptoProvider,
    ) -> Result<Self, String> {
        let (cert_name, key_name) = (cert_path.display(), key_path.display());
        let chain = pem::certificates(cert_path, cert)?;
        let parsed: Option<Vec<_>> = chain.iter().map(|der| x509::parse(der)).collect();
        let parsed =
            parsed.ok_or_else(|| format!("{cert_name} contains a malformed certificate"))?;

        let key = pem::private_key(key_path, key);
        let matching =
            |(at, certificate)| Some((at, signing_key(key.as_ref().ok()?, certificate, provider)?));
        if let Some((leaf, key)) = parsed.iter().enumerate().find_map(matching) {
            let mut order = path(leaf, &parsed);
            order.extend(
                (0..chain.len())
                    .filter(|at| !order.contains(at))
                    .collect::<Vec<_>>(),
            );
            let chain = order.into_iter().map(|at| chain[at].clone()).collect();
            return Ok(Self(Arc::new(CertifiedKey::new(chain, key))));
        }

        let is_leaf = |it: &&X509Certificate<'_>| {
            !parsed
                .iter()
                .any(|other| other != *it && x509::has_issuer_name(other, it))
        };
        let leaf = parsed.iter().find(is_leaf).unwrap_or(&parsed[0]);
        if let Some(why) = x509::unsupported_key(leaf, RSA_BITS_MAX) {
            return Err(format!("the certificate in {cert_name} {why}"));
        }
        key?;
        Err(format!(
            "the key in {key_name} does not match any certificate in {cert_name}"
        ))
    }

    /// Returns the certificate chain, with the leaf first and then its issuers.
    pub(super) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.cert
    }

    pub(super) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.0).into())
    }

    /// Returns when the leaf and its presented issuer are valid, in seconds since the Unix epoch.
    /// Clients need not follow the rest of the chain, which may end in an expired cross-signature.
    pub(super) fn validity(&self) -> RangeInclusive<i64> {
        let all: Vec<_> = self
            .chain()
            .iter()
            .filter_map(|der| x509::parse(der))
            .collect();
        let needed = path(0, &all).into_iter().take(2).map(|at| &all[at]);
        needed.fold(i64::MIN..=i64::MAX, |valid, it| {
            let from = it.validity().not_before.timestamp();
            from.max(*valid.start())..=x509::expiry(it).min(*valid.end())
        })
    }

    /// Returns the earliest expiry time on the path from the leaf to its root. The path may include
    /// `trusted` certificates.
    pub(super) fn expiry(&self, trusted: &[CertificateDer<'_>]) -> i64 {
        let all: Vec<_> = self
            .chain()
            .iter()
            .chain(trusted)
            .filter_map(|der| x509::parse(der))
            .collect();
        // Peers may use the presented issuer even if a renewed one is trusted.
        let presented = path(0, &all[..self.chain().len()]);
        presented
            .into_iter()
            .chain(path(0, &all))
            .map(|at| x509::expiry(&all[at]))
            .min()
            .unwrap_or_default()
    }
}

/// Returns the indexes in `all` of a leaf certificate and its issuers. For a renewed CA, picks the
/// certificate that expires last.
fn path(leaf: usize, all: &[X509Certificate<'_>]) -> Vec<usize> {
    let (mut path, mut last) = (vec![leaf], leaf);
    while !x509::has_issuer_name(&all[last], &all[last]) {
        let issuers = (0..all.len())
            .filter(|at| !path.contains(at) && x509::has_issuer_name(&all[last], &all[*at]));
        let Some(issuer) = issuers.max_by_key(|at| x509::expiry(&all[*at])) else {
            break;
        };
        path.push(issuer);
        last = issuer;
    }
    path
}

/// Loads the private key, or returns `None` if the key does not match `certificate`.
fn signing_key(
    key: &PrivateKeyDer<'static>,
    certificate: &X509Certificate<'_>,
    provider: &CryptoProvider,
) -> Option<Arc<dyn SigningKey>> {
    let load = |key| provider.key_provider.load_private_key(key).ok();
    let loaded = load(key.clone_key()).or_else(|| load(with_public_key(key, certificate)?))?;
    let is_match = loaded.public_key()?.as_ref() == certificate.public_key().raw;
    is_match.then_some(loaded)
}

/// Adds the certificate's public key to an EC key. Java omits it, and ring requires it (and checks
/// that it matches).
fn with_public_key(
    key: &PrivateKeyDer<'_>,
    certificate: &X509Certificate<'_>,
) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        PrivateKeyDer::Sec1(key) => key.secret_sec1_der().to_vec(),
        // The PKCS#8 fields are version, algorithm and key (RFC 5208, section 5).
        PrivateKeyDer::Pkcs8(key) => {
            yasna::parse_der(x509::items(key.secret_pkcs8_der())?.get(2)?, |reader| {
                reader.read_bytes()
            })
            .ok()?
        }
        _ => return None,
    };
    // Keep the version and the private key, and drop the optional curve and public key (RFC 5915,
    // section 3).
    let mut fields = x509::items(&sec1)?;
    fields.truncate(2);
    let point = &certificate.public_key().subject_public_key.data;
    fields.push(yasna::construct_der(|out| {
        out.write_tagged(Tag::context(1), |out| {
            out.write_bitvec_bytes(point, 8 * point.len())
        });
    }));
    Some(PrivateKeyDer::Sec1(x509::sequence(&fields).into()))
}
