//! `ottla apply`: plans, drift, and what it refuses to delete.

use crate::apis::kit::Server;
use crate::support::cli::ottla;

const REFUSED: i32 = 1;
const INVALID: i32 = 2;
const DRIFT: i32 = 6;
const ORDERS: &str = "[topics.orders]\npartitions = 2\nconfigs.retention.ms = \"7d\"\n";
const ACCESS: &str = r#"
    [[acls]]
    user = "ann"
    topic = "orders"
    operations = ["Read", "Write"]
    [[quotas]]
    user = "ann"
    producer_byte_rate = 1000
"#;

fn server() -> Server {
    Server::start_with(|config| config.security.super_users = vec!["User:ANONYMOUS".to_owned()])
}

/// Returns the plan, after checking the exit code.
fn apply(server: &Server, file: &str, flags: &[&str], expected: i32) -> String {
    let saved = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(saved.path(), file).unwrap();
    let arguments = [&["apply", "-f", saved.path().to_str().unwrap()], flags].concat();
    let output = ottla(server.address(), &arguments, b"");
    assert_eq!(output.status.code(), Some(expected), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_dry_run_reports_drift_until_the_file_is_applied() {
    let (server, file) = (server(), [ORDERS, ACCESS].concat());
    let plan = apply(&server, &file, &["--dry-run"], DRIFT);
    assert!(plan.contains("+ topic orders: partitions 2"), "{plan}");
    assert!(plan.contains("4 to create"), "{plan}");
    assert_eq!(apply(&server, &file, &[], 0), plan);
    assert_eq!(
        apply(&server, &file, &["--dry-run"], 0),
        "No differences.\n"
    );

    let grown = file
        .replace("= 2", "= 3")
        .replace("7d", "9d")
        .replace("1000", "5");
    assert!(apply(&server, &grown, &[], 0).contains("3 to change"));
    apply(&server, &grown, &["--dry-run"], 0);
}

#[test]
fn one_refused_step_changes_nothing() {
    let server = server();
    apply(&server, ORDERS, &[], 0);
    for (from, to) in [
        ("7d", "1h"),
        ("= 2", "= 1"),
        ("retention.ms = \"7d\"", "retension = 1"),
    ] {
        let file = ORDERS.replace(from, to) + "[topics.new]\n";
        let plan = apply(&server, &file, &[], REFUSED);
        assert!(plan.contains("! topic orders"), "{plan}");
    }
    let admin = "[topics.new]\n[users.admin]\npassword = \"env:CARGO_PKG_NAME\"";
    assert!(apply(&server, admin, &[], REFUSED).contains("! user admin"));
    apply(&server, ORDERS, &["--dry-run", "--prune", "topics"], 0);
    apply(
        &server,
        &ORDERS.replace("7d", "1h"),
        &["--allow-loss", "orders"],
        0,
    );
}

#[test]
fn only_the_kinds_named_in_prune_and_in_the_file_are_deleted() {
    let (server, empty) = (server(), "topics = {}\nacls = []\nquotas = []");
    apply(&server, &[ORDERS, ACCESS].concat(), &[], 0);
    assert_eq!(apply(&server, empty, &[], 0), "No differences.\n");
    apply(&server, "", &["--prune", "topics"], INVALID);

    assert!(apply(&server, empty, &["--prune", "acls,quotas"], 0).contains("3 to delete"));
    apply(&server, ORDERS, &["--dry-run"], 0);
    assert!(apply(&server, empty, &["--prune", "topics"], 0).contains("- topic orders"));
    apply(
        &server,
        empty,
        &["--dry-run", "--prune", "topics,acls,quotas"],
        0,
    );
}
