//! Tests the CLI against a secured broker: certificates, authentication, users, ACLs and quotas.

use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::cli;
use crate::support::port::ReservedPort;
use crate::support::process::Process;

const PATIENCE: Duration = Duration::from_secs(120);
const ANN: &str = "--user ann --password-file ann.password";
/// Selects an empty profile. By default, commands in these tests use the `admin` profile.
const BARE: &str = "--profile bare.properties";

/// A directory that `ottla cluster certs` has filled, in which commands run as `admin`.
struct Desk {
    home: TempDir,
    broker: Option<Process>,
}

impl Desk {
    fn new() -> Self {
        let desk = Self {
            home: tempfile::tempdir().unwrap(),
            broker: None,
        };
        desk.said("cluster certs --dir . --client app");
        desk.write("bare.properties", "security.protocol=PLAINTEXT");
        desk
    }

    /// Starts the broker. In the settings, `@` stands for the directory.
    fn with_broker(mut self, protocol: &str, more: &[(&str, &str)]) -> Self {
        let closed = [
            ("KAFKA_PROTOCOL", protocol),
            ("TLS_DIR", "@/broker-1"),
            ("SECURITY_ADMIN_PASSWORD", "file:@/admin.password"),
        ];
        let home = self.home.path().to_str().unwrap();
        let all: Vec<_> = closed
            .iter()
            .chain(more)
            .map(|(key, value)| (*key, value.replace('@', home)))
            .collect();
        self.broker = Some(Process::start(
            &all.iter()
                .map(|(key, value)| (*key, value.as_str()))
                .collect::<Vec<_>>(),
        ));
        self.set_address("admin.properties", self.broker.as_ref().unwrap().address());
        self
    }

    /// Replaces the address in a generated profile, because no test owns the default port.
    fn set_address(&self, profile: &str, address: SocketAddr) {
        let text = self.read(profile);
        let (first, rest) = text.split_once('\n').unwrap();
        assert!(first.starts_with("bootstrap.servers="), "{first}");
        self.write(profile, &format!("bootstrap.servers={address}\n{rest}"));
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.home.path().join(file), text).unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.home.path().join(file)).unwrap()
    }

    fn command(&self, line: &str) -> Command {
        // Some commands run without a broker and never connect.
        let broker = self
            .broker
            .as_ref()
            .map_or(SocketAddr::from(([127, 0, 0, 1], 0)), Process::address);
        let mut command = cli::command(broker, &line.split_whitespace().collect::<Vec<_>>());
        command
            .current_dir(self.home.path())
            .env("OTTLA_PROFILE", "admin.properties")
            .env_remove("OTTLA_PASSWORD");
        command
    }

    /// The output of a command that must succeed with this input.
    fn fed(&self, line: &str, input: &str) -> String {
        let mut process = self.command(line).spawn().unwrap();
        process
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        let output = process.wait_with_output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn said(&self, line: &str) -> String {
        self.fed(line, "")
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.said(&format!("{line} --format json"))).unwrap()
    }

    /// Asserts that a command exits with `code` and prints `part`. Returns the full message.
    fn refused(&self, line: &str, code: i32, part: &str) -> String {
        let output = self.command(line).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(
            output.status.code() == Some(code) && said.contains(part),
            "{line}: {}: {said}",
            output.status
        );
        said
    }
}

#[test]
fn renewing_certificates_keeps_the_ca_and_the_admin_password() {
    let desk = Desk::new();
    let kept =
        || ["ca.key", "ca.crt", "admin.password", "admin.properties"].map(|file| desk.read(file));
    let (before, first) = (kept(), desk.read("broker-1/tls.crt"));
    for secret in [
        "ca.key",
        "admin.password",
        "admin.properties",
        "broker-1/tls.key",
        "client-app/tls.key",
    ] {
        assert_eq!(
            fs::metadata(desk.home.path().join(secret))
                .unwrap()
                .permissions()
                .mode()
                & 0o777,
            0o600,
            "{secret}"
        );
    }
    desk.said("cluster certs --dir . --client other");
    assert_eq!(
        desk.read("broker-1/tls.crt"),
        first,
        "a new client leaves the brokers alone"
    );
    desk.write(
        "printed.toml",
        &desk.said("cluster certs --dir . --broker 2=b.example.com,10.0.0.2"),
    );
    assert_eq!(desk.said("config check printed.toml"), "printed.toml: ok\n");
    assert!(
        desk.said("cluster certs --dir .")
            .contains("Broker 2, for b.example.com, 10.0.0.2.")
    );
    assert!(desk.read("broker-1/tls.crt") != first && kept() == before);
    desk.refused("cluster certs --dir . --client ../up", 2, "without '/'");
    desk.refused(
        "cluster certs --dir . --broker 1=a:9092",
        2,
        "do not include a port",
    );
    fs::remove_file(desk.home.path().join("ca.key")).unwrap();
    desk.refused("cluster certs --dir .", 1, "only one of ca.key and ca.crt");
    assert_eq!(desk.read("ca.crt"), before[1]);
}

#[test]
fn a_user_authenticates_with_scram_or_plain_and_each_failure_has_a_specific_error() {
    let desk = Desk::new().with_broker("SASL_SSL", &[]);
    desk.write("ann.password", &desk.said("user set ann"));
    assert_eq!(
        desk.json("user list"),
        json!({"users": [{"user": "ann", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]}]})
    );
    for mechanism in ["scram-sha-256", "SCRAM-SHA-512", "PLAIN"] {
        desk.said(&format!(
            "topic list {BARE} --tls-ca ca.crt {ANN} --mechanism {mechanism}"
        ));
    }
    desk.fed("user set ann --new-password-file -", "sé cret\r\n");
    let said = desk.refused(
        &format!("topic list {ANN}"),
        1,
        "check the user and the password",
    );
    assert!(!said.contains(desk.read("ann.password").trim()), "{said}");
    assert!(
        desk.command("topic list --user ann")
            .env("OTTLA_PASSWORD", "sé cret")
            .output()
            .unwrap()
            .status
            .success()
    );
    desk.write(
        "c.properties",
        "security.protocol=sasl_ssl\nsasl.username=ann\nsasl.password=sé \
         cret\nssl.ca.location=ca.crt",
    );
    desk.said(&format!(
        "topic list --profile c.properties -b SASL_SSL://{}",
        desk.broker.as_ref().unwrap().address()
    ));
    desk.refused("user list --profile c.properties", 1, "ottla acl why");

    desk.refused("topic list --user ann", 2, "--password-file");
    desk.refused(&format!("topic list {BARE}"), 3, "--tls-ca");
    desk.refused(&format!("topic list {BARE} --tls-ca ca.crt"), 3, "--user");
    desk.said("cluster certs --dir other");
    desk.refused(
        "topic list --tls-ca other/ca.crt",
        1,
        "pass the CA that signed",
    );
    desk.refused(
        "topic list --token-file ann.password",
        1,
        "choose one with --mechanism",
    );
    desk.said("user delete ann");
    desk.refused("user delete ann", 4, "user ann does not exist");
    desk.refused(
        "topic list --profile c.properties",
        1,
        "authenticating as ann",
    );
}

#[test]
fn a_generated_profile_with_the_wrong_port_changes_only_its_own_cluster() {
    let (desk, down) = (
        Desk::new().with_broker("SASL_SSL", &[]),
        ReservedPort::any(),
    );
    desk.said("topic create orders");
    desk.said("cluster certs --dir other");
    desk.set_address("admin.properties", down.address());
    desk.set_address("other/admin.properties", down.address());
    let flags = "--tls-ca ca.crt --password-file admin.password";
    desk.refused(
        &format!("topic delete orders --profile other/admin.properties {flags}"),
        2,
        "may be another cluster",
    );
    desk.said("topic delete orders --profile admin.properties");
}

#[test]
fn acls_are_enforced_and_acl_why_reports_the_deciding_acl() {
    let desk = Desk::new().with_broker("SASL_SSL", &[]);
    desk.write("ann.password", &desk.said("user create ann"));
    desk.said("topic create orders");
    let why = |more: &str| {
        desk.said(&format!(
            "acl why --user ann --topic orders --operation read {more}"
        ))
    };
    let consume = format!("consume orders --offset start --exit-at-end {ANN}");
    assert_eq!(
        why(""),
        "denied: User:ann may not Read Topic \"orders\": no ACL allows it\n"
    );
    desk.refused(&consume, 1, "TOPIC_AUTHORIZATION_FAILED");

    let allow = "acl allow --principal ann --producer --consumer --topic ord --prefix";
    desk.refused(allow, 0, "--group GROUP");
    desk.fed(&format!("produce orders --key k {ANN}"), "one\n");
    assert_eq!(desk.said(&consume), "one\n");
    assert!(why("").contains("`Allow User:ann from * to Read Topic prefix \"ord\"` applies"));
    desk.said("acl deny --principal * --topic orders --operation read --host 127.0.0.0/8");
    desk.refused(&consume, 1, "TOPIC_AUTHORIZATION_FAILED");
    assert!(why("").contains("not evaluated without --host: `Deny User:*"));
    assert!(
        why("--host 127.0.0.1").starts_with("denied")
            && why("--host 10.0.0.1").starts_with("allowed")
    );
    assert_eq!(
        desk.json("acl why --principal admin --cluster --operation alter")["decisions"][0]["reason"],
        "super_user"
    );

    let with_group = format!("{allow} --group billing");
    assert_eq!(desk.refused(&with_group, 0, ""), "");
    desk.said("acl delete --principal ann --group billing --prefix");

    desk.said("acl enforce --off");
    assert!(
        why("--host 127.0.0.1")
            .contains("not enforced. After `ottla acl enforce` it would be denied")
    );
    assert_eq!(desk.said(&consume), "one\n");
    desk.said("acl enforce");
    desk.refused(
        &format!("acl allow --principal ann --cluster --operation all {ANN}"),
        1,
        "CLUSTER_AUTHORIZATION_FAILED",
    );

    let count = |line: &str| desk.json(line)["acls"].as_array().unwrap().len();
    assert_eq!(
        [
            count("acl list --topic orders"),
            count("acl list --deny"),
            count("acl list --group g")
        ],
        [5, 1, 0]
    );
    desk.refused(
        "acl delete",
        2,
        "deleting all ACLs at once is not supported",
    );
    desk.refused("acl delete --principal ann --topic ord", 4, "--prefix");
    assert_eq!(count("acl delete --principal ann --dry-run"), 4);
    assert_eq!(
        count("acl delete --principal User:ann --topic ord --prefix --operation write create"),
        2
    );
    assert_eq!(count("acl list"), 3);
}

#[test]
fn quotas_are_set_listed_and_deleted_by_a_client_with_a_certificate() {
    let more = [
        ("KAFKA_CLIENT_CERTIFICATES", "required"),
        ("SECURITY_SUPER_USERS", "User:CN=app"),
    ];
    let desk = Desk::new().with_broker("SSL", &more);
    let own = format!("{BARE} --tls-ca ca.crt --cert client-app/tls.crt --key client-app/tls.key");
    let said = desk
        .command(&format!("quota list {BARE} --tls-ca ca.crt"))
        .output()
        .unwrap();
    assert!(
        String::from_utf8(said.stderr)
            .unwrap()
            .contains("--cert FILE")
    );
    desk.refused(&format!("produce t {own}"), 2, "--tls-key");
    desk.refused(
        &format!("quota list {own} --user admin --password-file admin.password"),
        1,
        "--security-protocol SSL",
    );

    desk.said(&format!(
        "quota set --principal ann --producer-byte-rate 1_000 --request-percentage 2.5 {own}"
    ));
    desk.said(&format!(
        "quota set --principal ann --default-client-id --consumer-byte-rate 7 {own}"
    ));
    desk.refused(
        &format!("quota set --ip 10.0.0.1 --consumer-byte-rate 7 {own}"),
        1,
        "consumer_byte_rate",
    );
    desk.said(&format!(
        "quota delete --principal ann --only producer_byte_rate {own}"
    ));
    let listed = desk.said(&format!("quota list --principal ann {own}"));
    let rows: Vec<String> = listed
        .lines()
        .skip(1)
        .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();
    assert_eq!(
        rows,
        [
            "ann (default) - consumer_byte_rate 7",
            "ann - - request_percentage 2.5"
        ]
    );
    desk.said(&format!("quota delete --principal ann {own}"));
    desk.refused(
        &format!("quota delete --principal ann {own}"),
        4,
        "no such quota",
    );
    let left =
        json!({"entity": {"user": "ann", "client-id": null}, "rates": {"consumer_byte_rate": 7.0}});
    assert_eq!(
        desk.json(&format!("quota list {own}")),
        json!({ "quotas": [left] })
    );
}

#[test]
fn a_consumer_with_an_oauth_token_keeps_running_across_session_expiry() {
    let (desk, random, encode) = (Desk::new(), SystemRandom::new(), |bytes: &[u8]| {
        URL_SAFE_NO_PAD.encode(bytes)
    });
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8.as_ref(), &random)
        .unwrap();
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    desk.write(
        "jwks",
        &json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "k", "x": encode(x), "y": encode(y)}]}).to_string(),
    );
    let parts = [
        json!({"alg": "ES256", "kid": "k"}),
        json!({"iss": "i", "aud": "a", "sub": "robot", "exp": 1_u64 << 33}),
    ];
    let signed = parts
        .map(|part| encode(part.to_string().as_bytes()))
        .join(".");
    desk.write(
        "token",
        &format!(
            "{signed}.{}\n",
            encode(key.sign(&random, signed.as_bytes()).unwrap().as_ref())
        ),
    );
    let oauth = [
        ("OAUTH_JWKS", "@/jwks"),
        ("OAUTH_ISSUER", "i"),
        ("OAUTH_AUDIENCE", "a"),
    ];
    let desk = desk.with_broker(
        "SASL_SSL",
        &[
            &oauth[..],
            &[("SECURITY_SESSION_SECONDS", "2"), ("AUDIT_FILE", "@/audit")],
        ]
        .concat(),
    );
    desk.refused(
        "topic list --token-file admin.password",
        1,
        "check the token",
    );
    desk.said("topic create t");
    desk.said("acl allow --principal robot --consumer --topic t");
    let mut consumer = desk
        .command("consume t --offset start --num 1 --token-file token")
        .spawn()
        .unwrap();
    // The command authenticates twice to open its connections.
    let logins = || {
        desk.read("audit")
            .lines()
            .filter(|line| line.contains("User:robot") && line.contains("login"))
            .count()
    };
    let until = Instant::now() + PATIENCE;
    while logins() < 5 {
        assert!(
            Instant::now() < until && consumer.try_wait().unwrap().is_none(),
            "{}",
            desk.read("audit")
        );
        std::thread::sleep(Duration::from_millis(50));
    }
    desk.fed("produce t", "late\n");
    assert_eq!(consumer.wait_with_output().unwrap().stdout, b"late\n");
}

#[test]
fn bench_workloads_run_over_tls() {
    let desk = Desk::new().with_broker("SASL_SSL", &[]);
    for load in [
        "produce",
        "consume",
        "latency --record-size 100000 --rate 20",
    ] {
        let told = desk.json(&format!(
            "bench {load} --partitions 1 --connections 1 --warmup 0 --seconds 0.3"
        ));
        assert!(
            told["answers"].is_u64() && load.starts_with(told["load"].as_str().unwrap()),
            "{told}"
        );
    }
}
