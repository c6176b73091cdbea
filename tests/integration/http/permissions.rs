//! Authentication, ACLs, quotas and the audit log on the registry and the gateway.

use ottla_protocol::messages::OttlaSchemaRegistryRequest;
use ottla_state::access::Operation::{AlterConfigs, Delete, Describe, Read, Write};
use ottla_state::access::ResourceType::{Cluster, Group, Topic};
use ottla_state::access::{CLUSTER_NAME, Quota};
use serde_json::json;

use super::client::{Http, matches};
use super::kit::Broker;
use crate::security::kit::{ADMIN_PASSWORD, admin, as_admin, password, until, user};
use crate::security::requests::{FETCH, OK, add_user, allow, enforce, fetch, set_quota};
use crate::security::site::{SASL, SASL_SSL, SSL, Site, claims, header, signed, token};
use crate::support::share;

fn as_user(http: &Http, name: &str) -> Http {
    match name {
        ottla_security::ADMIN => http.basic(name, ADMIN_PASSWORD),
        _ => http.basic(name, &password(name)),
    }
}

#[test]
fn both_ports_need_a_valid_password_or_token() {
    let site = Site::new();
    let broker = Broker::secured(&site, &[SASL]);
    let mut admin = admin(broker.process.address());
    add_user(&mut admin, "ann");
    let forged = signed(&header(1), &claims("ann"), 2);
    for (http, target) in [
        (&broker.registry, "/subjects"),
        (&broker.gateway, "/topics"),
    ] {
        let authorized = |value: &str| http.with("authorization", value);
        for accepted in [
            as_user(http, "ann"),
            authorized(&format!("Bearer {}", token("ann"))),
        ] {
            accepted.get(target).assert("[]");
        }
        for rejected in [
            http.clone(),
            http.basic("ann", "wrong"),
            authorized(&format!("Bearer {forged}")),
            authorized("Basic %"),
        ] {
            let response = rejected.get(target);
            response.assert("error 40101");
            assert!(
                response
                    .header("www-authenticate")
                    .unwrap()
                    .starts_with("Basic")
            );
        }
    }
    assert_eq!(broker.process.lines_with(&password("ann")), [""; 0]);
}

#[test]
fn both_ports_serve_tls() {
    let site = Site::new();
    let broker = Broker::secured(
        &site,
        &[SASL_SSL, ("REGISTRY_TLS", "true"), ("GATEWAY_TLS", "true")],
    );
    as_admin(site.connect(broker.process.address(), None)).create_topic("t", 1);
    let secured = |http: &Http| as_user(http, ottla_security::ADMIN).over_tls(site.trusting(None));
    secured(&broker.registry).run(r#"POST /subjects/s/versions {"schema": $V1} -> {"id": 1}"#);
    secured(&broker.gateway)
        .run(r#"POST /v1/topics/t/records?schema=s {"name": "ann"} -> {"count": 1}"#);
}

#[test]
fn a_client_certificate_identifies_a_client_of_the_registry_but_not_of_the_gateway() {
    let site = Site::new();
    let broker = Broker::secured(
        &site,
        &[
            SSL,
            ("KAFKA_CLIENT_CERTIFICATES", "required"),
            ("SECURITY_SUPER_USERS", "User:CN=root"),
            ("REGISTRY_TLS", "true"),
            ("GATEWAY_TLS", "true"),
        ],
    );
    let presenting = |name| site.trusting(Some(&site.client_certificate(name)));
    for (tls, expected) in [
        (site.trusting(None), "error 40101"),
        (presenting("ann"), "error 40301"),
        (presenting("root"), r#"{"id": 1}"#),
    ] {
        broker.registry.over_tls(tls).run(&format!(
            r#"POST /subjects/s/versions {{"schema": $V1}} -> {expected}"#
        ));
    }
    broker
        .gateway
        .over_tls(presenting("root"))
        .run("GET /v1/topics -> error 40101");
}

#[test]
fn the_acls_of_a_topic_protect_its_subjects_ids_and_references() {
    let site = Site::new();
    let broker = Broker::secured(&site, &[SASL]);
    let mut admin = admin(broker.process.address());
    add_user(&mut admin, "ann");
    as_user(&broker.registry, ottla_security::ADMIN).run(r#"
        POST /subjects/user/versions {"schema": $V1} -> {"id": 1}
        POST /subjects/user/versions {"schema": $V2} -> {"id": 2}
        POST /subjects/orders-value/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "user", "version": 1}]} -> {"id": 3}
        POST /subjects/orders-key/versions {"schema": $INT} -> {"id": 4}
        POST /subjects/secret-value/versions {"schema": $INT} -> {"id": 4}
        POST /subjects/secret-key/versions {"schema": $STRING} -> {"id": 5}
        PUT /config/secret-key {"compatibility": "FULL"} -> "*"
        POST /subjects/:.eu:orders-value/versions {"schema": $INT} -> {"id": 1}
    "#);
    let ann = as_user(&broker.registry, "ann");
    allow(&mut admin, "ann", Describe, Topic, "orders");
    ann.run(
        r#"
        GET /subjects -> []
        GET /schemas -> []
        GET /schemas/ids/3 -> error 40301
        GET /subjects/orders-value/versions -> error 40301 {"message": "~orders"}
        GET /subjects/none/versions -> error 40301
        GET /config -> {"compatibilityLevel": "BACKWARD"}
    "#,
    );

    allow(&mut admin, "ann", Read, Topic, "orders");
    ann.run(
        r#"
        GET /subjects -> [":.eu:orders-value", "orders-key", "orders-value"]
        GET /subjects?offset=2&limit=1 -> ["orders-value"]
        GET /schemas?subjectPrefix=:.: -> [{"id": 4}, {"id": 3}]
        GET /schemas/ids/3 -> {"schema": $ORDER}
        GET /schemas/ids/4?subject=secret-value -> {"subject": "orders-key", "version": 1}
        GET /schemas/ids/4/subjects -> ["orders-key"]
        GET /schemas/ids/4/versions -> [{"subject": "orders-key"}]
        GET /schemas/ids/5 -> error 40301
        GET /schemas/ids/5/schema?subject=orders-key -> error 40301
        GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d -> error 40301
        GET /subjects/:.eu:orders-value/versions/1 -> {"schema": $INT}
        GET /v1/settings -> {"configs": {}}
        GET /config/secret-key?defaultToGlobal=true -> error 40301
        POST /subjects/secret-key {"schema": $STRING} -> error 40301
        POST /compatibility/subjects/secret-key/versions/1 {"schema": $INT} -> error 40301

        # A reference makes that one version readable.
        GET /subjects/user/versions/1 -> {"schema": $V1}
        GET /schemas/ids/1 -> {"schema": $V1, "subject": "-", "version": "-"}
        GET /subjects/user/versions/2 -> error 40301
        GET /schemas/ids/2 -> error 40301
    "#,
    );

    for (operation, kind, name, request, response) in [
        (
            Write,
            Topic,
            "orders",
            r#"POST /subjects/orders/versions {"schema": $V1}"#,
            r#"{"id": 1}"#,
        ),
        (
            Read,
            Topic,
            "user",
            r#"POST /subjects/orders-value/versions {"schema": $ORDER, "references": [{"name": "shop.User", "subject": "user", "version": 2}]}"#,
            r#"{"version": 2}"#,
        ),
        (Delete, Topic, "orders", "DELETE /subjects/orders", "[1]"),
        (
            AlterConfigs,
            Topic,
            "orders",
            r#"PUT /config/orders-key {"compatibility": "NONE"}"#,
            r#""*""#,
        ),
        (
            AlterConfigs,
            Topic,
            "other",
            r#"PUT /mode/other-key {"mode": "READONLY"}"#,
            r#""*""#,
        ),
        (
            AlterConfigs,
            Cluster,
            CLUSTER_NAME,
            r#"PUT /config {"compatibility": "NONE"}"#,
            r#""*""#,
        ),
    ] {
        ann.run(&format!("{request} -> error 40301"));
        allow(&mut admin, "ann", operation, kind, name);
        ann.run(&format!("{request} -> {response}"));
    }

    // An alias grants nothing.
    ann.run(
        r#"
        PUT /config/orders {"alias": "secret-key"} -> "*"
        GET /subjects/orders/versions/1 -> error 40301
        DELETE /subjects/orders -> error 40301
    "#,
    );
    let mut kafka = user(broker.process.address(), "ann");
    for (id, status) in [(3, 200), (5, 403)] {
        let request = OttlaSchemaRegistryRequest {
            method: "GET".into(),
            target: format!("/schemas/ids/{id}").into(),
            ..Default::default()
        };
        assert_eq!(kafka.ask(&request).status, status, "on a Kafka listener");
    }
}

#[test]
fn the_gateway_has_only_the_callers_permissions() {
    let site = Site::new();
    let broker = Broker::secured(&site, &[SASL]);
    let mut admin = admin(broker.process.address());
    add_user(&mut admin, "ann");
    admin.create_topic("t", 1);
    share::create_group(&mut admin, "workers", "t");
    as_user(&broker.registry, ottla_security::ADMIN)
        .run(r#"POST /subjects/secret/versions {"schema": $V1} -> {"id": 1}"#);
    // This leaves the administrator's connections in the gateway's pool.
    as_user(&broker.gateway, ottla_security::ADMIN).run(
        r#"
        POST /v1/topics/t/records?schema=secret {"name": "ann"} -> {"count": 1}
        GET /v1/topics/t/records?decode=true -> {"records": [{"value": {"name": "ann"}}]}
    "#,
    );

    let ann = as_user(&broker.gateway, "ann");
    ann.run(
        r#"
        GET /v1/topics -> {"topics": []}
        GET /v1/topics/t -> error 40301
        POST /topics/t {"records": [{"value": 1}]} -> error 40301
        POST /v1/topics/new/records?create=true 1 -> error 40301
    "#,
    );
    allow(&mut admin, "ann", Describe, Topic, "t");
    for (operation, kind, name, requests) in [
        (Write, Topic, "t", &["POST /v1/topics/t/records 1"][..]),
        (Read, Topic, "t", &["GET /v1/topics/t/records"]),
        (
            Read,
            Group,
            "g",
            &[
                r#"PUT /v1/groups/g/offsets {"offsets": [{"topic": "t", "partition": 0, "offset": 1}]}"#,
                "GET /v1/groups/g/offsets",
            ],
        ),
        (
            Read,
            Group,
            "workers",
            &["POST /v1/queues/workers/topics/t/receive"],
        ),
    ] {
        requests
            .iter()
            .for_each(|request| ann.run(&format!("{request} -> error 40301")));
        allow(&mut admin, "ann", operation, kind, name);
        requests
            .iter()
            .for_each(|request| ann.run(&format!(r#"{request} -> "*""#)));
    }
    ann.run(r#"
        POST /v1/topics/t/records?schema=secret {"name": "ann"} -> error 40301
        GET /v1/topics/t/records?decode=true&limit=1 -> {"records": [{"value": "-", "value_error": "*"}]}
    "#);
    add_user(&mut admin, "bob");
    allow(&mut admin, "bob", Describe, Topic, "t");
    as_user(&broker.gateway, "bob").run("GET /v1/topics/t/events -> error 40301");
}

#[test]
fn traffic_through_the_gateway_counts_against_the_callers_quota() {
    let site = Site::new();
    let broker = Broker::secured(&site, &[SASL]);
    let mut admin = admin(broker.process.address());
    assert_eq!(enforce(&mut admin, false), OK);
    admin.create_topic("t", 1);
    admin.produce("t", 0, 1, 200_000);
    for name in ["ann", "bob"] {
        add_user(&mut admin, name);
    }
    assert_eq!(
        set_quota(
            &mut admin,
            ("user", "ann"),
            Quota::FetchedBytes,
            Some(1000.0)
        ),
        OK
    );

    for (name, is_throttled) in [("ann", true), ("bob", false)] {
        as_user(&broker.gateway, name).run(r#"GET /v1/topics/t/records -> {"next": "~0:1@"}"#);
        let response = user(broker.process.address(), name).ask_in(FETCH, &fetch("t", 0));
        let records = response.responses[0].partitions[0]
            .records
            .as_ref()
            .unwrap();
        assert_eq!(records.is_empty(), is_throttled, "{name}");
    }
}

#[test]
fn logins_denials_and_changes_are_audited() {
    let site = Site::new();
    let file = site.path("audit.log");
    let broker = Broker::secured(&site, &[SASL, ("AUDIT_FILE", file.to_str().unwrap())]);
    let mut admin = admin(broker.process.address());
    add_user(&mut admin, "ann");
    admin.create_topic("hidden", 1);
    allow(&mut admin, "ann", Write, Topic, "t");
    as_user(&broker.registry, "ann").run(
        r#"
        POST /subjects/t-value/versions {"schema": $V1} -> {"id": 1}
        DELETE /subjects/t-value -> error 40301
    "#,
    );
    as_user(&broker.gateway, "ann").run("GET /v1/topics/hidden -> error 40301");
    broker
        .gateway
        .basic("ann", "a-wrong-password")
        .run("GET /v1/topics -> error 40101");

    for mut expected in [
        json!({"event": "login", "listener": "registry", "allowed": true}),
        json!({"event": "change", "listener": "registry", "detail": "~t-value"}),
        json!({"event": "access", "operation": "Delete", "resource": "t", "allowed": false}),
        json!({"event": "access", "resource": "hidden", "allowed": false}),
        json!({"event": "login", "listener": "gateway", "allowed": false}),
    ] {
        expected["principal"] = json!("User:ann");
        until(&format!("the audit log has {expected}"), || {
            let text = std::fs::read_to_string(&file).ok()?;
            assert!(
                !text.contains("password-of") && !text.contains("a-wrong-password"),
                "{text}"
            );
            // The last line may be incomplete.
            let mut lines = text.lines().filter_map(|line| line.parse().ok());
            lines.any(|line| matches(&expected, &line)).then_some(())
        });
    }
}
