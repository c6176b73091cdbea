//! A small certificate authority, for `ottla cluster certs` and for tests.

use std::ops::Range;

use ottla_config::BROKER_NAME;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};

/// A certificate and its private key, both PEM-encoded.
#[derive(Clone)]
pub struct IssuedCertificate {
    /// The certificate.
    pub cert: String,
    /// The private key.
    pub key: String,
}

/// A CA and its private key. Validity times are in seconds since the Unix epoch, and errors are
/// human-readable messages.
pub struct CertificateAuthority(Issuer<'static, KeyPair>);

impl CertificateAuthority {
    /// Creates a self-signed CA certificate and its key.
    ///
    /// # Errors
    /// Fails if a validity time is out of range.
    pub fn create(valid: Range<i64>) -> Result<IssuedCertificate, String> {
        let key = generate_key()?;
        let cert = with_validity(ca_params(&key), valid)?
            .self_signed(&key)
            .map_err(|error| error.to_string())?;
        Ok(IssuedCertificate {
            cert: cert.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Loads a CA from the PEM private key that [`CertificateAuthority::create`] generated.
    ///
    /// # Errors
    /// Fails if `key` is not a valid private key.
    pub fn open(key: &str) -> Result<Self, String> {
        let key = KeyPair::from_pem(key).map_err(|error| error.to_string())?;
        Ok(Self(Issuer::new(ca_params(&key), key)))
    }

    /// Issues a broker certificate for the given host names or IP addresses. The certificate is
    /// also valid for inter-broker TLS.
    ///
    /// # Errors
    /// Fails if a host name is not valid in a certificate.
    pub fn broker(
        &self,
        name: &str,
        hosts: &[String],
        valid: Range<i64>,
    ) -> Result<IssuedCertificate, String> {
        let hosts: Vec<String> = hosts
            .iter()
            .cloned()
            .chain([BROKER_NAME.to_owned()])
            .collect();
        let mut params = CertificateParams::new(hosts).map_err(|error| error.to_string())?;
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
        self.issue(params, name, valid)
    }

    /// Issues a client certificate with the subject `CN=<name>`.
    ///
    /// # Errors
    /// Fails if a validity time is out of range.
    pub fn client(&self, name: &str, valid: Range<i64>) -> Result<IssuedCertificate, String> {
        self.issue(CertificateParams::default(), name, valid)
    }

    fn issue(
        &self,
        mut params: CertificateParams,
        name: &str,
        valid: Range<i64>,
    ) -> Result<IssuedCertificate, String> {
        params.distinguished_name = common_name(name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ClientAuth);
        params.use_authority_key_identifier_extension = true;
        let key = generate_key()?;
        let cert = with_validity(params, valid)?
            .signed_by(&key, &self.0)
            .map_err(|error| error.to_string())?;
        Ok(IssuedCertificate {
            cert: cert.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// Generates a P-256 key. With rcgen's default, P-384, a handshake takes several times the CPU.
fn generate_key() -> Result<KeyPair, String> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())
}

/// Returns the CA's certificate parameters. The subject is derived from the key, so the key alone
/// is enough to sign certificates later and different CAs get different names.
fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mark = ottla_protocol::batch::crc32c(&[key.public_key_raw()]);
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

/// The first time that a certificate cannot express, in seconds since the Unix epoch.
const YEAR_10000: u64 = 253_402_300_800;

fn with_validity(
    mut params: CertificateParams,
    valid: Range<i64>,
) -> Result<CertificateParams, String> {
    let time = |seconds| match u64::try_from(seconds) {
        Ok(seconds @ ..YEAR_10000) => {
            Ok(rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(seconds))
        }
        _ => Err("a certificate must be valid between the years 1970 and 9999".to_owned()),
    };
    (params.not_before, params.not_after) = (time(valid.start)?, time(valid.end)?);
    Ok(params)
}
