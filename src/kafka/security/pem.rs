//! Reads certificates and private keys from the files that openssl, keytool, cfssl and cert-manager
//! write.

use std::path::Path;

use ottla_config::lenient;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::asn1_rs::{Any, Class, FromDer as _, Oid, Tag};

use crate::x509;

/// The OIDs of the extended key usages.
pub(super) const SERVER_AUTH: &str = "1.3.6.1.5.5.7.3.1";
pub(super) const CLIENT_AUTH: &str = "1.3.6.1.5.5.7.3.2";
const ANY_USAGE: &str = "2.5.29.37.0";

/// Decodes a PEM file, tolerating the encodings, line endings and indentation that editors
/// introduce.
fn text(path: &Path, bytes: &[u8]) -> Result<String, String> {
    let text = lenient::decode(bytes)
        .ok()
        .filter(|text| text.contains("-----BEGIN"));
    let text = text.ok_or_else(|| {
        format!(
            "{} is not a PEM file: convert a keystore with `openssl pkcs12 -nodes`",
            path.display()
        )
    })?;
    Ok(text.lines().map(str::trim).collect::<Vec<_>>().join("\n") + "\n")
}

/// Returns the certificates in a PEM file, or the single certificate in a DER file. The result is
/// never empty.
pub(super) fn certificates(
    path: &Path,
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, String> {
    certificates_for(path, bytes, &[SERVER_AUTH, CLIENT_AUTH])
}

/// Reads certificates like [`certificates`], but skips those whose trust settings allow none of
/// `usages`.
pub(super) fn certificates_for(
    path: &Path,
    bytes: &[u8],
    usages: &[&str],
) -> Result<Vec<CertificateDer<'static>>, String> {
    if x509::parse(bytes).is_some() {
        return Ok(vec![bytes.to_vec().into()]);
    }

    let text = text(path, bytes)?.replace(" TRUSTED CERTIFICATE-", " CERTIFICATE-");
    let text = text.replace(" X509 CERTIFICATE-", " CERTIFICATE-");
    // Discard the parser's error, because it may quote the file, and the file may also contain the
    // private key.
    let broken = || format!("{} is malformed or truncated", path.display());
    let (mut found, mut excluded) = (Vec::new(), 0);
    for block in CertificateDer::pem_slice_iter(text.as_bytes()) {
        let block = block.map_err(|_| broken())?;
        let (trust_settings, _) = Any::from_der(&block).map_err(|_| broken())?;
        if usages.iter().any(|usage| allows(trust_settings, usage)) {
            found.push(block[..block.len() - trust_settings.len()].to_vec().into());
        } else {
            excluded += 1;
        }
    }

    match (found.is_empty(), excluded) {
        (false, _) => Ok(found),
        (true, 0) => Err(format!("{} has no certificate", path.display())),
        (true, _) => Err(format!(
            "the trust settings in {} exclude this use of TLS: remove them with `openssl x509 \
             -clrtrust -clrreject`",
            path.display()
        )),
    }
}

/// Returns whether the trust settings of a `TRUSTED CERTIFICATE` allow `usage`. The usage must be
/// in the list of trusted usages, if there is one, and must not be in the list of rejected usages.
fn allows(settings: &[u8], usage: &str) -> bool {
    let names_it = |list: &Any<'_>| {
        elements(list.data).any(|it| {
            Oid::try_from(it).is_ok_and(|it| [usage, ANY_USAGE].contains(&&*it.to_id_string()))
        })
    };
    let mut lists = elements(settings).flat_map(|settings| elements(settings.data));
    lists.all(|list| match (list.class(), list.tag()) {
        (Class::Universal, Tag::Sequence) => names_it(&list),
        (Class::ContextSpecific, Tag(0)) => !names_it(&list),
        _ => true,
    })
}

fn elements(mut der: &[u8]) -> impl Iterator<Item = Any<'_>> {
    std::iter::from_fn(move || {
        let (rest, element) = Any::from_der(der).ok()?;
        der = rest;
        Some(element)
    })
}

/// Returns the private key of a PEM or DER file: PKCS#8, PKCS#1 or SEC1.
pub(super) fn private_key(path: &Path, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    // A PKCS#12 keystore is also DER, but it is not mistaken for a key because its version field
    // is 3.
    if let Ok(key) = PrivateKeyDer::try_from(bytes) {
        return Ok(key.clone_key());
    }

    let text = text(path, bytes)?;
    if text.contains("ENCRYPTED PRIVATE KEY") || text.contains("4,ENCRYPTED") {
        return Err(format!(
            "{} is encrypted: remove the passphrase with `openssl pkey`",
            path.display()
        ));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|_| format!("{} has no private key", path.display()))
}

#[cfg(test)]
mod tests {
    use yasna::models::ObjectIdentifier;

    use super::*;

    #[test]
    fn trust_settings_apply_to_servers_and_clients_separately() {
        let server_auth = yasna::construct_der(|out| {
            out.write_oid(&ObjectIdentifier::from_slice(&[1, 3, 6, 1, 5, 5, 7, 3, 1]))
        });
        let trusted = x509::sequence(&[server_auth]);
        // The list of rejected usages has the implicit tag [0].
        let rejected = [&[0xa0], &trusted[1..]].concat();
        let allowed =
            |settings: &[u8]| [SERVER_AUTH, CLIENT_AUTH].map(|usage| allows(settings, usage));
        assert_eq!(allowed(&[]), [true, true]);
        assert_eq!(allowed(&x509::sequence(&[trusted])), [true, false]);
        assert_eq!(allowed(&x509::sequence(&[rejected])), [false, true]);
    }
}
