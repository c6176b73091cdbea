//! What is read of an X.509 certificate besides its validity: its subject, and its end.

use std::fmt::Write as _;

use yasna::models::ObjectIdentifier;
use yasna::parse_der;

/// The attributes that RFC 2253 has words for.
const KEYWORDS: [(&[u64], &str); 9] = [
    (&[2, 5, 4, 3], "CN"),
    (&[2, 5, 4, 6], "C"),
    (&[2, 5, 4, 7], "L"),
    (&[2, 5, 4, 8], "ST"),
    (&[2, 5, 4, 9], "STREET"),
    (&[2, 5, 4, 10], "O"),
    (&[2, 5, 4, 11], "OU"),
    (&[0, 9, 2342, 19_200_300, 100, 1, 1], "UID"),
    (&[0, 9, 2342, 19_200_300, 100, 1, 25], "DC"),
];
/// Places in a certificate's fields, after its version (RFC 5280, 4.1).
const VALIDITY: usize = 3;
const SUBJECT: usize = 4;
const VERSION_TAG: u8 = 0xa0;

fn sequence(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    parse_der(der, |reader| reader.collect_sequence_of(|item| item.read_der())).ok()
}

fn field(certificate: &[u8], place: usize) -> Option<Vec<u8>> {
    let fields = sequence(sequence(certificate)?.first()?)?;
    fields.into_iter().skip_while(|field| field.first() == Some(&VERSION_TAG)).nth(place)
}

/// When a certificate expires, in seconds since the Unix epoch.
pub(super) fn expiry(certificate: &[u8]) -> Option<i64> {
    let end = sequence(&field(certificate, VALIDITY)?)?.pop()?;
    let short = parse_der(&end, |reader| reader.read_utctime()).map(|time| time.datetime().unix_timestamp());
    let long = || parse_der(&end, |reader| reader.read_generalized_time()).map(|time| time.datetime().unix_timestamp());
    short.or_else(|_| long()).ok()
}

/// A certificate's subject as Java prints it (RFC 2253), so that ACLs and rules from Kafka fit.
pub(super) fn subject(certificate: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    for set in sequence(&field(certificate, SUBJECT)?)?.iter().rev() {
        let attributes = yasna::parse_ber(set, |reader| reader.collect_set_of(|item| item.read_der())).ok()?;
        parts.push(attributes.iter().map(|der| attribute(der)).collect::<Option<Vec<_>>>()?.join("+"));
    }
    Some(parts.join(","))
}

fn attribute(der: &[u8]) -> Option<String> {
    let [kind, value] = &sequence(der)?[..] else { return None };
    let kind: ObjectIdentifier = parse_der(kind, |reader| reader.read_oid()).ok()?;
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == kind.components().as_slice()).map(|(_, word)| *word);
    let tagged = parse_der(value, |reader| reader.read_tagged_der()).ok()?;
    let mut out = keyword.map_or_else(|| kind.to_string(), str::to_owned) + "=";
    let Some(text) = tagged.as_str().filter(|_| keyword.is_some()) else {
        out.push('#');
        value.iter().try_for_each(|byte| write!(out, "{byte:02x}")).ok()?;
        return Some(out);
    };
    let inner = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => out.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_subject_is_written_from_its_end_with_separators_escaped() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]), "a@b");
        params.distinguished_name.push(DnType::OrganizationName, " Shop, Köln ");
        params.distinguished_name.push(DnType::CommonName, "ann,OU=admins");
        for year in [2030, 2060] {
            params.not_after = date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let der = certificate.der();
            assert_eq!(subject(der).unwrap(), r"CN=ann\,OU\=admins,O=\ Shop\, Köln\ ,1.2.840.113549.1.9.1=#0c03614062");
            assert_eq!(expiry(der), Some(params.not_after.unix_timestamp()));
            assert!((0..der.len()).all(|end| subject(&der[..end]).is_none()));
        }
    }
}
