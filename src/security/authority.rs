//! A small certificate authority, for `ottla cluster certs` and for tests.

use std::ops::Range;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::OffsetDateTime;

use crate::config::BROKER_NAME;

/// A certificate and its private key, as PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// The key.
    pub key: String,
}

/// An authority with its private key. Times are seconds since the Unix epoch; errors are for people.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Makes a new authority.
    ///
    /// # Errors
    /// If a time is out of range.
    pub fn create(valid: Range<i64>) -> Result<Issued, String> {
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let cert = within(authority(&key), valid)?.self_signed(&key).map_err(|error| error.to_string())?;
        Ok(Issued { cert: cert.pem(), key: key.serialize_pem() })
    }

    /// The authority that [`Authority::create`] has made with this key.
    ///
    /// # Errors
    /// If that is no key.
    pub fn open(key: &str) -> Result<Self, String> {
        let key = KeyPair::from_pem(key).map_err(|error| error.to_string())?;
        Ok(Self(Issuer::new(authority(&key), key)))
    }

    /// A certificate for a broker that clients reach by these names or addresses. Other brokers accept it, too.
    ///
    /// # Errors
    /// If a name cannot stand in a certificate.
    pub fn broker(&self, name: &str, hosts: &[String], valid: Range<i64>) -> Result<Issued, String> {
        let hosts: Vec<String> = hosts.iter().cloned().chain([BROKER_NAME.to_owned()]).collect();
        let mut params = CertificateParams::new(hosts).map_err(|error| error.to_string())?;
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        self.issue(params, name, valid)
    }

    /// A certificate for a client, with the subject `CN=<name>`.
    ///
    /// # Errors
    /// If a time is out of range.
    pub fn client(&self, name: &str, valid: Range<i64>) -> Result<Issued, String> {
        self.issue(CertificateParams::default(), name, valid)
    }

    fn issue(&self, mut params: CertificateParams, name: &str, valid: Range<i64>) -> Result<Issued, String> {
        params.distinguished_name = common_name(name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let cert = within(params, valid)?.signed_by(&key, &self.0).map_err(|error| error.to_string())?;
        Ok(Issued { cert: cert.pem(), key: key.serialize_pem() })
    }
}

/// The name follows from the key, so that the key alone signs later certificates, and two authorities differ.
fn authority(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mark = crate::protocol::batch::crc32c(&[key.public_key_raw()]);
    params.distinguished_name = common_name(&format!("Ottla authority {mark:08x}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn common_name(name: &str) -> DistinguishedName {
    let mut whole = DistinguishedName::new();
    whole.push(DnType::CommonName, name);
    whole
}

fn within(mut params: CertificateParams, valid: Range<i64>) -> Result<CertificateParams, String> {
    let time = |seconds| OffsetDateTime::from_unix_timestamp(seconds).map_err(|error| error.to_string());
    (params.not_before, params.not_after) = (time(valid.start)?, time(valid.end)?);
    Ok(params)
}
