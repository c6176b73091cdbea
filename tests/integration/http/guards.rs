//! What web pages and anonymous clients may do on the registry and the gateway.

use super::kit::Broker;

const SHOP: &str = "https://shop.example";
const REGISTER: &str = r#"POST /subjects/s/versions {"schema": $V1}"#;
const PRODUCE: &str = "POST /v1/topics/t/records 1";

#[test]
fn foreign_host_names_and_other_web_sites_are_rejected() {
    let broker = Broker::start_with(&[("ADMIN_HOSTS", "kafka.example")]);
    broker.topic("t", 1, &[]);
    for (http, change, list) in [
        (&broker.registry, REGISTER, "/subjects"),
        (&broker.gateway, PRODUCE, "/topics"),
    ] {
        for (name, value) in [
            ("host", "rebound.example"),
            ("host", "localhost.rebound.example"),
            ("origin", SHOP),
            ("origin", "http://localhost"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
        ] {
            let http = http.with(name, value);
            http.run(&format!(
                "{change} -> error 40301\nGET {list} -> error 40301"
            ));
            assert_eq!(http.get(list).header("access-control-allow-origin"), None);
        }
        let own = http
            .with("host", "localhost:1")
            .with("origin", "http://localhost:1");
        own.run(&format!(r#"{change} -> "*""#));
    }
    broker
        .gateway
        .with("host", "kafka.example")
        .run(r#"GET /v1/topics/t -> {"partitions": [{"end_offset": 1}]}"#);
}

#[test]
fn only_the_configured_origins_get_cors_headers_and_only_from_the_gateway() {
    let broker = Broker::start_with(&[("GATEWAY_ORIGINS", SHOP)]);
    broker.topic("t", 1, &[]);
    let shop = broker
        .gateway
        .with("origin", SHOP)
        .with("sec-fetch-site", "cross-site");
    let preflight = shop
        .with("access-control-request-method", "POST")
        .with("access-control-request-headers", "content-type");
    let response = preflight.send("OPTIONS /v1/topics/t/records", "");
    assert_eq!(
        (
            response.status,
            response.header("access-control-allow-origin")
        ),
        (204, Some(SHOP))
    );
    assert_eq!(
        response.header("access-control-allow-headers"),
        Some("content-type")
    );

    for (topic, status) in [("t", 200), ("none", 404)] {
        let response = shop.send(&format!("POST /v1/topics/{topic}/records"), "1");
        assert_eq!(
            (
                response.status,
                response.header("access-control-allow-origin")
            ),
            (status, Some(SHOP))
        );
    }
    for origin in [
        "http://shop.example",
        "https://shop.example.other.example",
        "https://shop.example:8443",
    ] {
        let response = preflight
            .with("origin", origin)
            .send("OPTIONS /v1/topics/t/records", "");
        assert_eq!(
            (
                response.status,
                response.header("access-control-allow-origin")
            ),
            (403, None),
            "{origin}"
        );
    }
    broker
        .registry
        .with("origin", SHOP)
        .run("GET /subjects -> error 40301");
}

#[test]
fn an_anonymous_client_behind_a_proxy_can_neither_read_records_nor_change_anything() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    broker.gateway.with("x-forwarded-for", "192.0.2.1").run(
        r#"
        GET /v1/topics -> {"topics": ["t"]}
        GET /v1/topics/t/records -> error 40101
        GET /v1/topics/t/events -> error 40101
        POST /v1/topics/t/records 1 -> error 40101
        POST /topics/t {"records": [{"value": 1}]} -> error 40101
        PUT /v1/groups/g/offsets {} -> error 40101
        POST /v1/queues/g/topics/t/receive -> error 40101
    "#,
    );
    let proxied = broker.registry.with("x-forwarded-for", "192.0.2.1");
    proxied.run(&format!(
        r#"{REGISTER} -> error 40101 {{"message": "~security.open"}}"#
    ));

    let open = Broker::start_with(&[("SECURITY_OPEN", "true")]);
    open.registry
        .with("x-forwarded-for", "192.0.2.1")
        .run(&format!(r#"{REGISTER} -> {{"id": 1}}"#));
}

#[test]
fn an_admin_token_closes_the_gateway_to_anonymous_clients() {
    let site = crate::security::site::Site::new();
    let token = format!(
        "file:{}",
        site.write("token", "a-long-enough-admin-token").display()
    );
    Broker::start_with(&[("ADMIN_TOKEN", &token)]).gateway.run(
        r#"
        GET /v1/topics -> error 40101 {"message": "~admin.token"}
        GET /v1/openapi.json -> {"openapi": "*"}
    "#,
    );
}
