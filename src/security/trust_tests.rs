//! Which certificates a trust store accepts. `tests/certificates` does the same with the real tools' certificates.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SigningKey as _, date_time_ymd};

use super::*;
use crate::security::tls::{provider, server_name};
use crate::security::tls_error::explain;

struct Party {
    der: CertificateDer<'static>,
    params: CertificateParams,
    key: KeyPair,
}

const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

fn issue_with(name: &str, issuer: Option<&Party>, adjust: impl FnOnce(&mut CertificateParams)) -> Party {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    adjust(&mut params);
    let certificate = match issuer {
        Some(issuer) => params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key)),
        None => params.self_signed(&key),
    };
    Party { der: certificate.unwrap().der().clone(), params, key }
}

fn issue(name: &str, is_ca: IsCa, issuer: Option<&Party>) -> Party {
    issue_with(name, issuer, |params| params.is_ca = is_ca)
}

/// Removes the version and the extensions, and signs again.
fn as_v1(party: Party, issuer: Option<&Party>) -> Party {
    let mut parts = x509::items(&party.der).unwrap();
    parts[0] = x509::sequence(&x509::items(&parts[0]).unwrap()[1..7]);
    let signature = issuer.unwrap_or(&party).key.sign(&parts[0]).unwrap();
    parts[2] = yasna::construct_der(|out| out.write_bitvec_bytes(&signature, 8 * signature.len()));
    Party { der: x509::sequence(&parts).into(), ..party }
}

fn v1(name: &str, issuer: Option<&Party>) -> Party {
    as_v1(issue(name, IsCa::NoCa, issuer), issuer)
}

fn store(listed: &[&Party]) -> Arc<TrustStore> {
    let listed = listed.iter().map(|party| party.der.clone()).collect();
    Arc::new(TrustStore::new(listed, provider().signature_verification_algorithms))
}

fn as_client(listed: &[&Party], chain: &[&Party]) -> Result<(), String> {
    let intermediates: Vec<_> = chain[1..].iter().map(|party| party.der.clone()).collect();
    let verifier = ClientVerifier::new(&store(listed), true, CommonName::Never);
    verifier.verify_client_cert(&chain[0].der, &intermediates, UnixTime::now()).map(drop).map_err(|it| explain(&it))
}

fn is_server(listed: &Party, leaf: &Party, host: &str, check: ServerCheck) -> bool {
    let verifier = ServerVerifier { trust: store(&[listed]), check, own: None };
    verifier.verify_server_cert(&leaf.der, &[], &server_name(host).unwrap(), &[], UnixTime::now()).is_ok()
}

#[test]
fn a_listed_certificate_that_is_no_ca_is_trusted_by_exact_match_only() {
    let ca = issue("ca", CA, None);
    let same_name_as_its_ca = v1("ca", Some(&ca));
    for listed in
        [issue("a", IsCa::ExplicitNoCa, None), issue("b", IsCa::NoCa, None), v1("c", Some(&ca)), same_name_as_its_ca]
    {
        assert_eq!(as_client(&[&listed], &[&listed]), Ok(()));
        for signed in [issue("root", IsCa::NoCa, Some(&listed)), v1("root", Some(&listed))] {
            assert!(as_client(&[&listed], &[&signed]).unwrap_err().contains("is not a CA"));
            assert!(as_client(&[&listed, &ca], &[&signed, &listed]).is_err());
        }
    }
}

#[test]
fn authorities_sign_leaves_of_both_versions_and_are_accepted_themselves() {
    for root in [issue("root", CA, None), v1("root", None)] {
        let middle = issue("middle", CA, Some(&root));
        assert_eq!(as_client(&[&root], &[&root]), Ok(()));
        assert_eq!(as_client(&[&root], &[&v1("ann", Some(&root))]), Ok(()));
        assert_eq!(as_client(&[&root], &[&v1("ann", Some(&middle)), &root, &middle]), Ok(()));
        assert!(as_client(&[&root], &[&v1("ann", Some(&issue("root", CA, None)))]).is_err());
    }
}

#[test]
fn dates_apply_to_v1_and_to_listed_certificates() {
    let ca = issue("ca", CA, None);
    let expired = || issue_with("ann", Some(&ca), |params| params.not_after = date_time_ymd(2001, 1, 1));
    assert!(as_client(&[&ca], &[&as_v1(expired(), Some(&ca))]).unwrap_err().contains("expired"));
    let listed = expired();
    assert!(as_client(&[&listed], &[&listed]).unwrap_err().contains("expired"));
}

#[test]
fn the_common_name_counts_only_without_a_subject_alt_name() {
    let ca = issue("ca", CA, None);
    let (java, broker) = (ServerCheck::Full(CommonName::Always), ServerCheck::Full(CommonName::InV1));
    let (old, plain) = (v1("kafka.test", Some(&ca)), issue("kafka.test", IsCa::ExplicitNoCa, Some(&ca)));
    let named = issue_with("kafka.test", Some(&ca), |params| {
        params.subject_alt_names = vec![rcgen::SanType::DnsName("other.test".try_into().unwrap())];
    });
    assert_eq!([&old, &plain, &named].map(|it| is_server(&ca, it, "kafka.test", java)), [true, true, false]);
    assert_eq!([&old, &plain, &named].map(|it| is_server(&ca, it, "kafka.test", broker)), [true, false, false]);
    assert_eq!(["wrong.test", "192.0.2.1", "127.0.0.1"].map(|it| is_server(&ca, &old, it, java)), [false, false, true]);
    assert!(!is_server(&ca, &plain, "127.0.0.1", java));
    assert!(is_server(&ca, &named, "wrong.test", ServerCheck::AnyName));
    assert!(!is_server(&issue("other", CA, None), &named, "other.test", ServerCheck::AnyName));
}

#[test]
fn name_constraints_apply_to_a_common_name_that_is_used_as_a_host_name() {
    let ca = issue_with("ca", None, |params| {
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("shop.test".into())];
        params.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        params.is_ca = CA;
    });
    let is_accepted = |host| is_server(&ca, &v1(host, Some(&ca)), host, ServerCheck::Full(CommonName::Always));
    assert_eq!(["kafka.shop.test", "kafka.bank.test"].map(is_accepted), [true, false]);
}
