//! Tests the audit log and the admin port, and that no broker output contains a password or token.

use base64::Engine as _;
use ottla_config::{Config, Sources};
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::metadata::MetadataRequestTopic;
use ottla_protocol::messages::{DescribeConfigsRequest, MetadataRequest};
use ottla_security::scram::salted_password;
use ottla_state::access::{Operation, ResourceType, ScramHash};
use serde_json::{Value, json};

use crate::security::kit::{
    ADMIN_PASSWORD, admin, bearer, begin, by_scram, password, plain, say, until, user,
};
use crate::security::requests::{BROKER, add_user, allow};
use crate::security::site::{SASL, Site, claims, header, signed, token};
use crate::support::client::Client;

const WRONG: &str = "a-mistyped-password";

/// Authenticates with each mechanism, using valid and invalid credentials. Returns the secrets sent
/// and the broker's errors.
fn sign_in_in_each_way(broker: std::net::SocketAddr) -> (Vec<String>, String) {
    let connect = || Client::connect(broker);
    let (valid, forged) = (token("carl"), signed(&header(1), &claims("root"), 2));
    add_user(&mut admin(broker), "ann");
    by_scram(&mut connect(), ScramHash::Sha256, "ann", &password("ann")).unwrap();
    bearer(&mut connect(), &valid).unwrap();
    let mut told = plain(&mut connect(), "ann", WRONG).unwrap_err()
        + &bearer(&mut connect(), &forged).unwrap_err();
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "OAUTHBEARER"] {
        let mut client = connect();
        begin(&mut client, mechanism);
        told += &say(&mut client, WRONG).unwrap_err();
    }
    let signature = |token: &str| token.rsplit('.').next().unwrap().to_owned();
    let salted = salted_password(ScramHash::Sha256, &password("ann"), b"salt", 4096);
    let salted = [
        base64::engine::general_purpose::STANDARD.encode(&salted),
        format!("{salted:?}"),
    ];
    let secrets = [
        ADMIN_PASSWORD.to_owned(),
        password("ann"),
        WRONG.to_owned(),
        signature(&valid),
        signature(&forged),
    ];
    (secrets.into_iter().chain(salted).collect(), told)
}

#[test]
fn the_audit_log_records_who_did_what_and_no_output_contains_a_secret() {
    let site = Site::new();
    let file = site.path("audit.log");
    let audit = ("AUDIT_FILE", file.to_str().unwrap());
    let broker = site.process(&[SASL, audit, ("AUDIT_SAMPLE", "1"), ("LOG_LEVEL", "trace")]);
    let (secrets, told) = sign_in_in_each_way(broker.address());
    let mut admin = admin(broker.address());
    let resource = |name: &str| DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let resources = vec![resource("1"), resource("")];
    let configs = admin.ask(&DescribeConfigsRequest {
        resources,
        include_synonyms: true,
        include_documentation: true,
    });
    assert!(
        configs
            .results
            .iter()
            .all(|result| !result.configs.is_empty())
    );
    admin.create_topic("hers", 1);
    allow(
        &mut admin,
        "ann",
        Operation::Write,
        ResourceType::Topic,
        "hers",
    );
    let (mut ann, forged_line) = (
        user(broker.address(), "ann"),
        "\"}\n{\"event\":\"forged\"}\n",
    );
    ann.set_client_id(forged_line).produce("hers", 0, 1, 1);
    ann.try_produce("not-hers", 0, 1, 1).unwrap_err();

    let read = || {
        std::fs::read_to_string(&file)
            .ok()
            .filter(|text| text.contains("not-hers") && text.ends_with('\n'))
    };
    let text = until("the last line is written", read);
    let lines: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let address = ann.connection.name();
    for wanted in [
        json!({"event": "login", "allowed": true, "principal": "User:carl", "detail": "OAUTHBEARER"}),
        json!({"event": "login", "allowed": false, "principal": "User:ann", "detail": "PLAIN: the password is wrong"}),
        json!({"event": "login", "allowed": false, "detail": "OAUTHBEARER: the token has a wrong signature"}),
        json!({"event": "change", "principal": "User:admin", "detail": "set: SCRAM-SHA-256 of \"ann\""}),
        json!({"event": "change", "api": "CreateTopics", "detail": "created: topic hers"}),
        json!({"event": "change", "detail": "added: Allow User:ann from * to Write Topic \"hers\""}),
        json!({"event": "access", "allowed": true, "resource": "hers", "client_id": forged_line}),
        json!({"allowed": false, "principal": "User:ann", "operation": "Write", "resource": "not-hers", "address": address}),
    ] {
        let fits = |line: &Value| {
            wanted
                .as_object()
                .unwrap()
                .iter()
                .all(|(key, value)| line[key] == *value)
        };
        assert!(lines.iter().any(fits), "no line has {wanted}:\n{text}");
    }
    assert!(
        lines
            .iter()
            .all(|line| line["event"] != "forged" && line["listener"] == "SASL_PLAINTEXT")
    );

    broker.wait_for_line(&["denied", "not-hers"]);
    let (log, configs) = (broker.lines_with("").join("\n"), format!("{configs:?}"));
    for (name, output) in [
        ("audit file", text),
        ("log", log),
        ("refusals", told),
        ("configs", configs),
    ] {
        assert_eq!(
            secrets.iter().find(|secret| output.contains(*secret)),
            None,
            "in the {name}"
        );
    }
}

#[test]
fn one_request_cannot_flood_the_audit_file() {
    let site = Site::new();
    let file = site.path("audit.log");
    let broker = site.server(&[("AUDIT_FILE", file.to_str().unwrap())]);
    let named = |number: i32| MetadataRequestTopic {
        name: Some(number.to_string().into()),
        ..Default::default()
    };
    let request = MetadataRequest {
        topics: Some((0..5000).map(named).collect()),
        ..Default::default()
    };
    broker
        .connect()
        .set_client_id(&"\x01".repeat(32_000))
        .ask(&request);
    assert!(broker.metrics().contains("audit_dropped_total 4900\n"));
    until("the others are written", || {
        broker
            .metrics()
            .contains("audit_written_total 100\n")
            .then_some(())
    });
    assert!(std::fs::metadata(file).unwrap().len() < 1 << 20);
}

fn get(mut client: Client, path: &str, authorization: &str) -> String {
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\n{authorization}Connection: close\r\n\r\n"
    );
    String::from_utf8(client.connection.send(request.as_bytes()).read_to_close()).unwrap()
}

#[test]
fn metrics_require_tls_and_the_admin_token_but_health_probes_need_no_token() {
    let (site, admin_token) = (Site::new(), "the-admin-port's-token");
    let place = format!("file:{}", site.write("admin.token", admin_token).display());
    let broker = site.server(&[
        SASL,
        ("ADMIN_LISTEN", "127.0.0.1:0"),
        ("ADMIN_TLS", "true"),
        ("ADMIN_TOKEN", &place),
    ]);
    let (secrets, _) = sign_in_in_each_way(broker.address());
    let secured = || site.connect(broker.admin_address(), None);
    let with = |token: &str| format!("Authorization: Bearer {token}\r\n");

    assert_eq!(
        get(
            Client::connect(broker.admin_address()),
            "/metrics",
            &with(admin_token)
        ),
        ""
    );
    for wrong in [
        String::new(),
        with(""),
        with(&admin_token[1..]),
        with(&admin_token[..5]),
        with(ADMIN_PASSWORD),
    ] {
        let answer = get(secured(), "/metrics", &wrong);
        assert!(
            answer.starts_with("HTTP/1.1 401") && !answer.contains("ottla_"),
            "{answer}"
        );
    }
    for probe in ["/healthz", "/readyz"] {
        assert!(get(secured(), probe, "").starts_with("HTTP/1.1 200"));
    }
    let metrics = get(secured(), "/metrics", &with(admin_token));
    assert!(
        metrics.contains("security_logins_failed_total 5\n"),
        "{metrics}"
    );
    assert!(
        !metrics.contains(admin_token) && secrets.iter().all(|secret| !metrics.contains(secret))
    );
}

#[test]
fn an_inline_secret_in_the_configuration_is_rejected_and_not_echoed_in_the_error() {
    for (file, variable) in [
        ("[security]\nadmin_password = \"hunter2\"", None),
        ("[security]\nadmin_password = hunter2", None),
        ("[security]\nadmin_pasword = \"hunter2\"", None),
        ("[admin]\ntoken = [\"hunter2\"]", None),
        ("", Some(("OTTLA_SECURITY_ADMIN_PASSWORD", "hunter2"))),
        (
            "",
            Some(("OTTLA_SECURITY_ADMIN_PASSWORD", "hunter2\u{fffd}")),
        ),
    ] {
        let env = variable
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let told = Config::load(&Sources {
            file: Some(("ottla.toml", file)),
            env,
            flags: Vec::new(),
        })
        .unwrap_err();
        assert!(!told.to_string().contains("hunter2"), "{told}");
    }
}
