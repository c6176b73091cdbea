//! The certificate chain and the private key that this process presents in a TLS handshake.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use x509_parser::prelude::X509Certificate;
use yasna::Tag;

use super::{pem, x509};

/// The largest RSA key that ring signs with.
const RSA_BITS_MAX: usize = 4096;

/// A file's path, for messages, and its content.
pub(super) type File<'a> = (&'a Path, &'a [u8]);

pub(super) struct Identity(Arc<CertifiedKey>);

impl Identity {
    /// The certificates may come in any order: the one that matches the key is the leaf.
    pub(super) fn parse(
        (cert_path, cert): File<'_>,
        (key_path, key): File<'_>,
        provider: &CryptoProvider,
    ) -> Result<Self, String> {
        let (cert_name, key_name) = (cert_path.display(), key_path.display());
        let chain = pem::certificates(cert_path, cert)?;
        let parsed: Option<Vec<_>> = chain.iter().map(|der| x509::parse(der)).collect();
        let parsed = parsed.ok_or_else(|| format!("{cert_name} has a broken certificate"))?;

        let key = pem::private_key(key_path, key);
        let matching = |(at, certificate)| Some((at, signing_key(key.as_ref().ok()?, certificate, provider)?));
        if let Some((leaf, key)) = parsed.iter().enumerate().find_map(matching) {
            let mut order = path(leaf, &parsed);
            order.extend((0..chain.len()).filter(|at| !order.contains(at)).collect::<Vec<_>>());
            let chain = order.into_iter().map(|at| chain[at].clone()).collect();
            return Ok(Self(Arc::new(CertifiedKey::new(chain, key))));
        }

        let is_leaf =
            |it: &&X509Certificate<'_>| !parsed.iter().any(|other| other != *it && x509::names_issuer(other, it));
        let leaf = parsed.iter().find(is_leaf).unwrap_or(&parsed[0]);
        if let Some(why) = x509::unsupported_key(leaf, RSA_BITS_MAX) {
            return Err(format!("the certificate in {cert_name} {why}"));
        }
        key?;
        Err(format!("{key_name} is no usable key of {cert_name}: it matches none of the certificates in that file"))
    }

    /// The leaf first, then its issuers.
    pub(super) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.cert
    }

    pub(super) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.0).into())
    }

    /// The earliest expiry on the path from the leaf to its root, which may continue among the `trusted` certificates.
    pub(super) fn expiry(&self, trusted: &[CertificateDer<'_>]) -> i64 {
        let all: Vec<_> = self.chain().iter().chain(trusted).filter_map(|der| x509::parse(der)).collect();
        // Peers may use the presented issuer even if a renewed one is trusted.
        let presented = path(0, &all[..self.chain().len()]);
        presented.into_iter().chain(path(0, &all)).map(|at| x509::expiry(&all[at])).min().unwrap_or_default()
    }
}

/// Returns the positions of a leaf and its issuers. If a CA was renewed, its latest certificate counts.
fn path(leaf: usize, all: &[X509Certificate<'_>]) -> Vec<usize> {
    let (mut path, mut last) = (vec![leaf], leaf);
    while !x509::names_issuer(&all[last], &all[last]) {
        let issuers = (0..all.len()).filter(|at| !path.contains(at) && x509::names_issuer(&all[last], &all[*at]));
        let Some(issuer) = issuers.max_by_key(|at| x509::expiry(&all[*at])) else { break };
        path.push(issuer);
        last = issuer;
    }
    path
}

/// Loads a key if it is the certificate's.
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

/// Adds the certificate's public key to an EC key. Java omits it, and ring requires it (and checks that it matches).
fn with_public_key(key: &PrivateKeyDer<'_>, certificate: &X509Certificate<'_>) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        PrivateKeyDer::Sec1(key) => key.secret_sec1_der().to_vec(),
        // Version, algorithm, key (RFC 5208, section 5).
        PrivateKeyDer::Pkcs8(key) => {
            yasna::parse_der(x509::items(key.secret_pkcs8_der())?.get(2)?, |reader| reader.read_bytes()).ok()?
        }
        _ => return None,
    };
    // Version and private key; then the optional curve and public key (RFC 5915, section 3).
    let mut fields = x509::items(&sec1)?;
    fields.truncate(2);
    let point = &certificate.public_key().subject_public_key.data;
    fields.push(yasna::construct_der(|out| {
        out.write_tagged(Tag::context(1), |out| out.write_bitvec_bytes(point, 8 * point.len()));
    }));
    Some(PrivateKeyDer::Sec1(x509::sequence(&fields).into()))
}
