//! Tests which TLS certificates are accepted, which principals they map to, and how they are
//! rotated.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::SystemClock;
use ottla_config::{BROKER_NAME, Config};
use ottla_net::{Network, TokioNetwork};
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_security::authority::IssuedCertificate;
use ottla_security::{ADMIN, Security};
use rand::{Rng as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::security::kit::{
    ADMIN_PASSWORD, HOST, RUNTIME, as_admin, assert_closed, bearer, plain, through_tls, until,
};
use crate::security::requests::{FETCH, OK, fetch, is_served, is_unrestricted};
use crate::security::site::{SASL_SSL, SSL, Site, days, token};
use crate::support::client::{Client, produce};

const ROOT_IS_SUPER: (&str, &str) = ("SECURITY_SUPER_USERS", "User:CN=root");
const REQUIRED: (&str, &str) = ("KAFKA_CLIENT_CERTIFICATES", "required");

fn self_signed(name: &str) -> IssuedCertificate {
    let mut params =
        rcgen::CertificateParams::new([HOST.to_owned(), BROKER_NAME.to_owned()]).unwrap();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, name);
    let key = rcgen::KeyPair::generate().unwrap();
    IssuedCertificate {
        cert: params.self_signed(&key).unwrap().pem(),
        key: key.serialize_pem(),
    }
}

#[test]
fn expired_or_untrusted_client_certificates_are_rejected_whether_wanted_or_required() {
    let site = Site::new();
    for asked in ["wanted", "required"] {
        let broker = site.process(&[SSL, ("KAFKA_CLIENT_CERTIFICATES", asked), ROOT_IS_SUPER]);
        let connect = |own| site.connect(broker.address(), own);
        let bad = [
            (
                site.authority.client("root", days(-2..-1)).unwrap(),
                "expired",
            ),
            (
                site.authority.client("root", days(1..2)).unwrap(),
                "not valid yet",
            ),
            (self_signed("root"), "UnknownIssuer"),
            (Site::new().client_certificate("root"), "UnknownIssuer"),
        ];
        for (certificate, logged) in &bad {
            assert!(
                !is_served(&mut connect(Some(certificate))),
                "{asked}: {logged}"
            );
            broker.wait_for_line(&["TLS: invalid peer certificate", logged]);
        }
        let (root, ann) = (
            site.client_certificate("root"),
            site.client_certificate("ann"),
        );
        assert!(is_unrestricted(&mut connect(Some(&root))));
        assert!(!is_unrestricted(&mut connect(Some(&ann))));
        if asked == "wanted" {
            assert!(
                !is_unrestricted(&mut connect(None)),
                "it is served, as ANONYMOUS"
            );
        } else {
            assert!(!is_served(&mut connect(None)));
            broker.wait_for_line(&["TLS: peer sent no certificates"]);
        }
    }
}

#[test]
fn principal_rules_map_certificate_subjects_and_reject_unmatched_subjects() {
    let site = Site::new();
    let rules = ("TLS_PRINCIPAL_RULES", r"RULE:^CN=([^,]+)\.staff$/$1/L");
    let broker = site.process(&[SSL, REQUIRED, rules, ("SECURITY_SUPER_USERS", "User:root")]);
    let connect = |name| site.connect(broker.address(), Some(&site.client_certificate(name)));
    assert!(is_unrestricted(&mut connect("Root.staff")));
    assert!(
        !is_unrestricted(&mut connect("admin.staff")),
        "only its password makes admin a super user"
    );
    for unfit in [
        "root",
        "root.staff.guests",
        "x,CN=root.staff",
        "root.staff\nERROR forged",
    ] {
        assert!(!is_served(&mut connect(unfit)), "{unfit}");
    }
    broker.wait_for_line(&[
        "none of tls.principal_rules fits",
        r"root.staff\nERROR forged",
    ]);
}

#[test]
fn a_client_certificate_does_not_authenticate_on_a_sasl_listener() {
    let site = Site::new();
    let broker = site.server(&[SASL_SSL, REQUIRED, ROOT_IS_SUPER]);
    let connect = || site.connect(broker.address(), Some(&site.client_certificate("root")));
    assert!(!is_served(&mut connect()));
    let mut client = connect();
    bearer(&mut client, &token("ann")).unwrap();
    assert!(!is_unrestricted(&mut client));
}

#[test]
fn a_client_rejects_a_broker_certificate_that_is_expired_untrusted_or_for_another_host() {
    let site = Site::new();
    let refusal = |broker, trusted: &Site, host| {
        through_tls(broker, trusted.trusting(None), host)
            .err()
            .unwrap()
            .to_string()
    };
    let broker = site.server(&[SSL]);
    assert!(refusal(broker.address(), &site, "elsewhere.invalid").contains("not valid for name"));
    assert!(refusal(broker.address(), &Site::new(), HOST).contains("UnknownIssuer"));

    site.install(&site.broker_certificate(days(-2..-1)));
    let broker = site.process(&[SSL]);
    assert!(refusal(broker.address(), &site, HOST).contains("expired"));
    broker.wait_for_line(&[
        "WARN",
        "certificate has expired",
        "replace the certificate files",
    ]);
}

/// Loads the site's security files as a broker in a multi-broker cluster would.
fn among_others(site: &Site) -> Result<Security, String> {
    let config: Config = site.config(
        "",
        &[("BROKER_ID", "1"), ("CLUSTER_SEEDS", "127.0.0.1:9192")],
    );
    Security::open(
        &config,
        &(Arc::new(TokioNetwork) as Arc<dyn Network>),
        &(Arc::new(SystemClock) as _),
    )
}

#[test]
fn invalid_inter_broker_tls_files_fail_to_load_and_errors_do_not_leak_the_key() {
    let site = Site::new();
    let good = site.broker_certificate(days(-1..1));
    for (files, told) in [
        (site.broker_certificate(days(-2..-1)), "expired"),
        (self_signed("broker"), "UnknownIssuer"),
        (site.client_certificate("ann"), "other brokers would reject"),
        (
            IssuedCertificate {
                key: self_signed("other").key,
                ..good.clone()
            },
            "tls.key does not match any certificate",
        ),
        (
            IssuedCertificate {
                cert: good.cert[..200].to_owned(),
                ..good.clone()
            },
            "tls.crt is malformed or truncated",
        ),
        (
            IssuedCertificate {
                cert: good.key.clone(),
                key: good.cert.clone(),
            },
            "tls.crt has no certificate",
        ),
        (
            IssuedCertificate {
                key: good.key[..120].to_owned(),
                ..good.clone()
            },
            "tls.key has no private key",
        ),
    ] {
        site.install(&files);
        let why = among_others(&site).err().unwrap();
        assert!(
            why.contains(told) && !why.contains(good.key.lines().nth(1).unwrap()),
            "{told}: {why}"
        );
    }
    site.install(&good);
    assert!(among_others(&site).is_ok());
}

#[test]
fn the_inter_broker_listener_accepts_only_broker_certificates() {
    let site = Site::new();
    let security = among_others(&site).unwrap();
    let port = RUNTIME
        .block_on(security.peer_network.listen("127.0.0.1:0"))
        .unwrap();
    let address = port.local_addr();
    let first_words = RUNTIME.spawn(async move {
        port.accept_peer()
            .await
            .unwrap()
            .reader
            .read_u8()
            .await
            .unwrap()
    });
    let strangers = [
        None,
        Some(site.client_certificate(BROKER_NAME)),
        Some(Site::new().broker_certificate(days(-1..1))),
    ];
    for own in &strangers {
        let mut stranger = site.connect(address, own.as_ref());
        stranger.connection.send(b"stranger");
        assert_closed(&mut stranger);
    }
    let mut without_tls = Client::connect(address);
    without_tls.connection.send(b"plain");
    assert_closed(&mut without_tls);

    // Open more connections than the listener's limit on concurrent handshakes.
    let _silent: Vec<_> = (0..100).map(|_| Client::connect(address)).collect();
    let mut broker = site.connect(address, Some(&site.broker_certificate(days(-1..1))));
    broker.connection.send(b"broker");
    assert_eq!(RUNTIME.block_on(first_words).unwrap(), b'b');
}

#[test]
fn a_peer_without_tls_counts_as_a_failed_handshake_but_a_disconnect_does_not() {
    const HTTP2_SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    let site = Site::new();
    let security = among_others(&site).unwrap();
    let port = RUNTIME
        .block_on(TokioNetwork.listen("127.0.0.1:0"))
        .unwrap();
    let address = port.local_addr().to_string();
    for (answer, failed) in [(&b""[..], 0), (HTTP2_SETTINGS, 1)] {
        let other = async {
            let mut connection = port.accept().await.unwrap();
            connection.writer.write_all(answer).await.unwrap();
            connection.writer.shutdown().await.unwrap();
            connection
        };
        let (called, _open) = RUNTIME
            .block_on(async { tokio::join!(security.peer_network.connect(&address), other) });
        assert!(called.is_err());
        assert_eq!(security.metrics.handshakes_failed.get(), failed);
    }
}

#[tokio::test]
async fn a_slow_handshake_outlasts_the_connect_timeout_but_not_its_own() {
    let site = Site::new();
    let network = among_others(&site).unwrap().peer_network;
    let port = TokioNetwork.listen("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().to_string();
    let busy_peer = async {
        let mut connection = port.accept().await.unwrap();
        connection.reader.read_u8().await.unwrap();
        tokio::time::pause();
        connection
    };
    let connecting = network.connect_within(&address, Duration::from_secs(9));
    let (connected, _open) = tokio::join!(connecting, busy_peer);
    let error = connected.unwrap_err();
    assert_eq!(error.to_string(), "the TLS handshake timed out");
}

#[test]
fn issued_keys_use_the_curve_with_the_cheapest_handshake() {
    let issued = Site::new().broker_certificate(days(-1..1));
    let key = rcgen::KeyPair::from_pem(&issued.key).unwrap();
    assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}

#[test]
fn rotated_credentials_are_reloaded_without_disconnects_and_invalid_ones_are_ignored() {
    let (site, next) = (Site::new(), Site::new());
    let broker = site.server(&[SASL_SSL]);
    let connect = |trusted: &Site| through_tls(broker.address(), trusted.trusting(None), HOST).ok();
    let is_password = |password| plain(&mut connect(&next).unwrap(), ADMIN, password).is_ok();
    let mut old = as_admin(connect(&site).unwrap());
    assert!(connect(&next).is_none());

    site.install(&next.broker_certificate(days(-1..1)));
    site.write("admin.password", "the next one");
    until("the new certificate is shown", || connect(&next));
    until("the new password is taken", || {
        is_password("the next one").then_some(())
    });
    assert!(connect(&site).is_none() && !is_password(ADMIN_PASSWORD));

    // Simulate an incomplete rotation, in which the certificate does not match the key.
    site.write("tls.crt", &site.broker_certificate(days(-1..1)).cert);
    site.write("admin.password", "\n");
    until("both are found unusable", || {
        broker
            .metrics()
            .contains("security_files_unusable 2")
            .then_some(())
    });
    assert!(is_password("the next one"));
    assert!(is_unrestricted(&mut old));
}

#[test]
fn a_certificate_outside_its_dates_does_not_replace_a_valid_one() {
    let site = Site::new();
    let broker = site.server(&[SASL_SSL]);
    for (valid, unusable) in [(-2..-1, 1), (-1..1, 0), (1..2, 1)] {
        site.install(&site.broker_certificate(days(valid)));
        let gauge = format!("security_files_unusable {unusable}");
        until(&gauge, || broker.metrics().contains(&gauge).then_some(()));
        assert!(through_tls(broker.address(), site.trusting(None), HOST).is_ok());
    }
}

#[test]
fn records_fetched_over_tls_match_the_produced_records_byte_for_byte() {
    let site = Site::new();
    let broker = site.server(&[SASL_SSL]);
    let mut client = as_admin(site.connect(broker.address(), None));
    client.create_topic("large", 1);
    let (mut random, mut sent) = (rand::rngs::StdRng::seed_from_u64(1), Vec::new());
    // Use sizes near those of the broker's buffers and of TLS records. The total exceeds one
    // response.
    for bytes in [1, 16_384, 65_500, 131_000, 131_073, 7]
        .into_iter()
        .chain([1_000_000; 6])
    {
        let (mut value, mut batch) = (vec![0; bytes], BatchBuilder::new(Compression::None));
        random.fill_bytes(&mut value);
        batch.push(&NewRecord {
            timestamp: 1000,
            value: Some(&value),
            ..Default::default()
        });
        sent.push(batch.build());
        let response = client.ask(&produce("large", 0, -1, sent.last().unwrap().clone()));
        assert_eq!(response.responses[0].partition_responses[0].error_code, OK);
    }
    // From each offset, so that buffers which held other bytes are used again.
    for from in 0..sent.len() {
        let mut response = client.ask_in(FETCH, &fetch("large", from.try_into().unwrap()));
        let mut got = response.responses[0].partitions[0]
            .records
            .take()
            .unwrap()
            .into_bytes();
        assert!(!got.is_empty());
        for batch in &sent[from..] {
            // The broker sets the offset and leader epoch at the start of the batch.
            assert!(
                got.is_empty() || got.split_to(batch.len())[16..] == batch[16..],
                "from offset {from}"
            );
        }
        assert!(got.is_empty());
    }
}
