//! Verifies a peer's certificate against a trust store.
//!
//! A certificate in the trust store is always trusted by exact match, but it may sign other
//! certificates only if it is a CA. webpki performs path validation, including for X.509 v1 leaf
//! certificates (see [`NormalizedCertificate`]).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_net::tls_error::reject_certificate;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::prelude::X509Certificate;

use crate::subject::distinguished_name;
use crate::x509;
use crate::x509::{CommonNameFallback, NormalizedCertificate};

/// The maximum RSA key size that `ring` supports for verification.
const RSA_BITS_MAX: usize = 8192;

#[derive(Debug)]
pub(super) struct TrustStore {
    authorities: RootCertStore,
    listed: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Client,
    Server,
}

impl TrustStore {
    pub(super) fn new(
        listed: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let is_authority = |der: &&CertificateDer<'_>| {
            x509::parse(der).is_some_and(|it| x509::is_authority(&it, algorithms.all))
        };
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(listed.iter().filter(is_authority).cloned());
        Self {
            authorities,
            listed,
            algorithms,
        }
    }

    /// Verifies everything about a certificate chain except the host name. If `common_name` treats
    /// the CN as a host name, name constraints also apply to the CN.
    fn verify(
        &self,
        (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        role: Role,
        common_name: CommonNameFallback,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = x509::parse(leaf).ok_or(CertificateError::BadEncoding)?;
        if let Some(why) = x509::unsupported_key(&parsed, RSA_BITS_MAX) {
            return Err(reject_certificate(format!("the certificate {why}")));
        }
        if self.listed.contains(leaf) {
            return check_listed(&parsed, role, now);
        }

        let normalized = NormalizedCertificate::new(leaf, &parsed, common_name)
            .ok_or(CertificateError::BadEncoding)?;
        let rewritten = normalized.rewritten();
        let original = parsed.tbs_certificate.as_ref();
        let adapted: Vec<_> = self
            .algorithms
            .all
            .iter()
            .map(|inner| OriginalBytesVerifier {
                inner: *inner,
                rewritten,
                original,
            })
            .collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            adapted.iter().map(|it| it as _).collect();

        let usage = if role == Role::Client {
            KeyUsage::client_auth()
        } else {
            KeyUsage::server_auth()
        };
        let certificate = normalized.certificate();
        let verified = EndEntityCert::try_from(&certificate).and_then(|leaf| {
            leaf.verify_for_usage(
                &algorithms,
                &self.authorities.roots,
                intermediates,
                now,
                usage,
                None,
                None,
            )
            .map(drop)
        });
        verified.map_err(|error| self.diagnose(error, &parsed, intermediates, role))
    }

    /// Converts a webpki error into an error that names the cause.
    fn diagnose(
        &self,
        error: webpki::Error,
        leaf: &X509Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
    ) -> Error {
        use webpki::Error as E;
        match error {
            E::CertExpired { time, not_after } => {
                return CertificateError::ExpiredContext { time, not_after }.into();
            }
            E::CertNotValidYet { time, not_before } => {
                return CertificateError::NotValidYetContext { time, not_before }.into();
            }
            E::RequiredEkuNotFoundContext(_) => return wrong_purpose(role),
            _ => {}
        }
        if let Some(why) = self.unusable_issuer(leaf, intermediates) {
            return reject_certificate(why);
        }
        let why = match error {
            E::UnknownIssuer => return CertificateError::UnknownIssuer.into(),
            E::InvalidSignatureForPublicKey => return CertificateError::BadSignature.into(),
            E::BadDer | E::BadDerTime | E::TrailingData(_) => {
                return CertificateError::BadEncoding.into();
            }
            E::CaUsedAsEndEntity => {
                "the certificate has CA:TRUE and is not itself among the trusted ones: add it to \
                 them, or issue it with CA:FALSE"
            }
            E::EndEntityUsedAsCa | E::UnsupportedCertVersion => {
                "an intermediate certificate is not a CA: issue it as X.509 v3 with CA:TRUE"
            }
            E::PathLenConstraintViolated => {
                "the chain is longer than a CA's path length constraint allows: have a higher CA \
                 sign it"
            }
            E::NameConstraintViolation => {
                "the certificate has a name that its CA's name constraints forbid"
            }
            E::UnsupportedCriticalExtension => {
                "a certificate has an unsupported critical extension: issue it without one"
            }
            E::UnsupportedSignatureAlgorithmContext(_)
            | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
                "a certificate's signature algorithm is not supported: sign it with SHA-256 or \
                 SHA-384 (RSA-PSS needs rsa_pss_saltlen:digest)"
            }
            other => return reject_certificate(format!("the certificate is not valid: {other}")),
        };
        reject_certificate(why.to_owned())
    }

    /// Walks the chain by issuer name and describes the first signature or issuer that cannot be
    /// used.
    fn unusable_issuer(
        &self,
        leaf: &X509Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Option<String> {
        /// The maximum length of a certification path that webpki builds.
        const PATH_MAX: usize = 7;
        let presented = intermediates.iter().take(PATH_MAX).map(|der| (der, false));
        let candidates = self.listed.iter().map(|der| (der, true)).chain(presented);
        let candidates: Vec<_> = candidates
            .filter_map(|(der, is_listed)| Some((x509::parse(der)?, is_listed)))
            .collect();

        let mut certificate = leaf;
        for _ in 0..PATH_MAX {
            let (issuer, is_listed) = candidates
                .iter()
                .find(|(issuer, _)| x509::has_issuer_name(certificate, issuer))?;
            let name = distinguished_name(issuer.subject()).unwrap_or_default();
            if *is_listed && !x509::is_authority(issuer, self.algorithms.all) {
                return Some(format!(
                    "the certificate's issuer {name:?} is trusted but is not a CA, so it cannot \
                     sign: add the certificate itself to the trusted ones, or have a CA (CA:TRUE) \
                     sign it"
                ));
            }
            let of_key = x509::unsupported_key(issuer, RSA_BITS_MAX)
                .map(|why| format!("the CA {name:?} {why}"));
            let why = of_key.or_else(|| {
                Some(format!(
                    "a certificate {}",
                    x509::unsupported_signature(certificate)?
                ))
            });
            if why.is_some() || *is_listed {
                return why;
            }
            certificate = issuer;
        }
        None
    }
}

/// Checks a certificate that is itself in the trust store. Its signature is not verified, but its
/// validity period and extended key usage still apply.
fn check_listed(
    certificate: &X509Certificate<'_>,
    role: Role,
    time: UnixTime,
) -> Result<(), Error> {
    let unix = |seconds: i64| {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
    };
    let not_before = unix(certificate.validity().not_before.timestamp());
    let not_after = unix(x509::expiry(certificate));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }

    let purposes = certificate
        .extended_key_usage()
        .map_err(|_| CertificateError::BadEncoding)?;
    match purposes.map(|it| it.value) {
        Some(it)
            if !(it.any
                || if role == Role::Client {
                    it.client_auth
                } else {
                    it.server_auth
                }) =>
        {
            Err(wrong_purpose(role))
        }
        _ => Ok(()),
    }
}

fn wrong_purpose(role: Role) -> Error {
    let purpose = if role == Role::Client {
        "clientAuth"
    } else {
        "serverAuth"
    };
    reject_certificate(format!(
        "the certificate's extended key usage lacks {purpose}: issue it with that usage"
    ))
}

/// Verifies the signature of a rewritten leaf certificate against the original bytes that the
/// issuer signed.
#[derive(Debug)]
struct OriginalBytesVerifier<'a> {
    inner: &'a dyn SignatureVerificationAlgorithm,
    rewritten: Option<&'a [u8]>,
    original: &'a [u8],
}

impl SignatureVerificationAlgorithm for OriginalBytesVerifier<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        // Compare pointers rather than contents, so that a copy of the rewritten leaf among the
        // intermediates is not accepted as signed.
        let is_leaf = self
            .rewritten
            .is_some_and(|rewritten| std::ptr::eq(rewritten, message));
        self.inner.verify_signature(
            key,
            if is_leaf { self.original } else { message },
            signature,
        )
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

fn normalized<'a>(
    der: &'a CertificateDer<'_>,
    common_name: CommonNameFallback,
) -> Result<NormalizedCertificate<'a>, Error> {
    let parsed = x509::parse(der).ok_or(CertificateError::BadEncoding)?;
    Ok(NormalizedCertificate::new(der, &parsed, common_name)
        .ok_or(CertificateError::BadEncoding)?)
}

pub(super) fn verify_name(
    der: &CertificateDer<'_>,
    name: &ServerName<'_>,
    common_name: CommonNameFallback,
) -> Result<(), Error> {
    let normalized = normalized(der, common_name)?;
    rustls::client::verify_server_name(
        &ParsedCertificate::try_from(&normalized.certificate())?,
        name,
    )
}

/// The checks that a client performs on a server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerCheck {
    /// Verifies the chain and the host name.
    Full(CommonNameFallback),
    /// Verifies only the chain, like an empty `ssl.endpoint.identification.algorithm` in Kafka.
    AnyName,
    /// Verifies only that the server holds the private key of the certificate that it presents.
    AnyCertificate,
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trust: Arc<TrustStore>,
    pub(super) check: ServerCheck,
    /// The local broker's certificate. It is exempt from host name verification, because only that
    /// broker has the private key.
    pub(super) own: Option<CertificateDer<'static>>,
}

impl ServerVerifier {
    fn needs_name(
        &self,
        leaf: &CertificateDer<'_>,
        name: &ServerName<'_>,
        common_name: CommonNameFallback,
    ) -> bool {
        // X.509 v1 has no field for an IP address, and a loopback connection does not leave this
        // machine.
        let is_loopback =
            matches!(name, ServerName::IpAddress(address) if IpAddr::from(*address).is_loopback());
        let is_local_v1 = is_loopback
            && common_name == CommonNameFallback::Always
            && x509::parse(leaf).is_some_and(|it| x509::is_v1(&it));
        !is_local_v1 && self.own.as_ref() != Some(leaf)
    }
}

/// Generates the handshake signature checks that the client and server verifiers share.
macro_rules! verify_handshake {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = normalized(leaf, CommonNameFallback::Never)?;
            verify_tls12_signature(
                message,
                &leaf.certificate(),
                signature,
                &self.trust.algorithms,
            )
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let leaf = normalized(leaf, CommonNameFallback::Never)?;
            verify_tls13_signature(
                message,
                &leaf.certificate(),
                signature,
                &self.trust.algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.trust.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.check {
            ServerCheck::AnyCertificate => {}
            ServerCheck::AnyName => self.trust.verify(
                (leaf, intermediates),
                Role::Server,
                CommonNameFallback::InV1,
                now,
            )?,
            ServerCheck::Full(common_name) => {
                // An IP address never matches a CN, so name constraints need not apply to the CN
                // when connecting by IP address.
                let constrained = if matches!(name, ServerName::IpAddress(_)) {
                    CommonNameFallback::Never
                } else {
                    common_name
                };
                self.trust
                    .verify((leaf, intermediates), Role::Server, constrained, now)?;
                if self.needs_name(leaf, name, common_name) {
                    verify_name(leaf, name, common_name)?;
                }
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_handshake!();
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Arc<TrustStore>,
    is_required: bool,
    /// Whether the CN is treated as a host name. Set to [`CommonNameFallback::InV1`] if the caller
    /// verifies a name after the handshake.
    common_name: CommonNameFallback,
    hints: Vec<DistinguishedName>,
}

impl ClientVerifier {
    pub(super) fn new(
        trust: &Arc<TrustStore>,
        is_required: bool,
        common_name: CommonNameFallback,
    ) -> Self {
        // Java clients present a certificate only if the server lists that certificate's issuer.
        let mut names = Vec::new();
        for certificate in trust.listed.iter().filter_map(|der| x509::parse(der)) {
            let is_authority = x509::is_authority(&certificate, trust.algorithms.all);
            names.push(
                if is_authority {
                    certificate.subject()
                } else {
                    certificate.issuer()
                }
                .as_raw()
                .to_vec(),
            );
        }
        names.sort_unstable();
        names.dedup();
        let hints = names.into_iter().map(DistinguishedName::from).collect();
        Self {
            trust: Arc::clone(trust),
            is_required,
            common_name,
            hints,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust
            .verify((leaf, intermediates), Role::Client, self.common_name, now)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_handshake!();
}

#[cfg(test)]
mod tests;
