//! A certificate's subject as Java's `X500Principal.getName()` prints it (RFC 2253), so that
//! Kafka's ACLs and mapping rules apply unchanged.

use std::fmt::Write as _;

use x509_parser::asn1_rs::{Any, Tag, ToDer as _};
use x509_parser::prelude::{AttributeTypeAndValue, X509Name};

use crate::x509;

/// The attributes that RFC 2253 has keywords for.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

pub(super) fn subject(certificate: &[u8]) -> Option<String> {
    distinguished_name(x509::parse(certificate)?.subject())
}

pub(super) fn distinguished_name(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for rdn in name.iter_rdn() {
        parts.push(
            rdn.iter()
                .map(attribute)
                .collect::<Option<Vec<_>>>()?
                .join("+"),
        );
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = dotted(attribute.attr_type().as_bytes())?;
    let keyword = KEYWORDS
        .iter()
        .find(|(known, _)| *known == oid)
        .map(|(_, keyword)| *keyword);
    let mut out = format!("{}=", keyword.unwrap_or(&oid));
    let Some(text) = keyword.and_then(|_| text(attribute.attr_value())) else {
        out.push('#');
        attribute
            .attr_value()
            .to_der_vec()
            .ok()?
            .iter()
            .try_for_each(|byte| write!(out, "{byte:02x}"))
            .ok()?;
        return Some(out);
    };

    let padding = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(padding).len()..text.trim_end_matches(padding).len();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => out.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    Some(out)
}

/// Formats an OID in dotted notation. The parser's own formatting is wrong for OIDs from 2.40
/// upward and for arcs larger than 64 bits, such as UUIDs.
fn dotted(encoded: &[u8]) -> Option<String> {
    let decode = |arc: &[u8]| {
        arc.iter().try_fold(0_u128, |value, byte| {
            Some(value.checked_mul(128)? | u128::from(byte & 0x7f))
        })
    };
    let mut arcs = encoded.split_inclusive(|byte| byte & 0x80 == 0).map(decode);
    // The first two arcs are encoded as one number (X.690, section 8.19.4).
    let first = arcs.next()??;
    let top = (first / 40).min(2);
    arcs.try_fold(format!("{top}.{}", first - 40 * top), |text, arc| {
        Some(format!("{text}.{}", arc?))
    })
}

/// Decodes the string types that Java prints as text.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String => Some(String::from_utf8_lossy(value.data).into_owned()),
        Tag::PrintableString | Tag::T61String | Tag::Ia5String | Tag::GeneralString => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else {
                return None;
            };
            Some(String::from_utf16_lossy(
                &units
                    .iter()
                    .copied()
                    .map(u16::from_be_bytes)
                    .collect::<Vec<_>>(),
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn large_oid_arcs_are_printed_in_decimal() {
        assert_eq!(dotted(&[0x88, 0x37, 0x01]).unwrap(), "2.999.1");
        assert_eq!(
            dotted(&[[0x69, 0x81].as_slice(), &[0x80; 9], &[0]].concat()).unwrap(),
            format!("2.25.{}", 1_u128 << 70)
        );
        assert_eq!(
            dotted(&[[0x69].as_slice(), &[0xff; 19], &[0]].concat()),
            None
        );
    }

    #[test]
    fn a_subject_is_formatted_in_reverse_order_with_separators_escaped() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(
            DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]),
            "a@b",
        );
        params
            .distinguished_name
            .push(DnType::OrganizationName, " Shop, Köln ");
        params
            .distinguished_name
            .push(DnType::CommonName, "ann,OU=admins");
        for year in [2030, 2060] {
            params.not_after = date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let der = certificate.der();
            assert_eq!(
                subject(der).unwrap(),
                r"CN=ann\,OU\=admins,O=\ Shop\, Köln\ ,1.2.840.113549.1.9.1=#0c03614062"
            );
            assert_eq!(
                x509::expiry(&x509::parse(der).unwrap()),
                params.not_after.unix_timestamp()
            );
            assert!((0..der.len()).all(|end| subject(&der[..end]).is_none()));
        }
    }
}
