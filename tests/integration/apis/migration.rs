//! Tests how a single broker migrates a data directory of an older cluster version.

use std::path::Path;

use crate::apis::levels::{MIGRATED, level};
use crate::apis::released::{WITHOUT_LEASE, check, golden};
use crate::support::cli::command;
use crate::support::process::{Process, lines};
use crate::support::server::copy;

/// Keeps the committed offsets of the golden directories.
const SETTINGS: [(&str, &str); 1] = [("GROUPS_OFFSETS_RETENTION_MINUTES", "52560000")];

/// Returns the exit code and the log of a broker that must not start.
fn failed_start(data: &Path, flags: &[&str]) -> (Option<i32>, String) {
    let arguments = ["serve", "--listen", "127.0.0.1:0", "--data-dir"];
    let mut serve = command(([127, 0, 0, 1], 0).into(), &arguments);
    serve.arg(data).args(flags).env_remove("OTTLA_BROKERS");
    for port in ["ADMIN", "REGISTRY", "GATEWAY"] {
        serve.env(format!("OTTLA_{port}_LISTEN"), "");
    }
    let mut broker = serve.spawn().unwrap();
    let log = lines(broker.stderr.take().unwrap());
    let ready = lines(broker.stdout.take().unwrap()).recv().ok();
    if ready.is_some() {
        broker.kill().unwrap();
    }
    let status = broker.wait().unwrap();
    let log = log.iter().collect::<Vec<_>>().join("\n");
    assert_eq!(ready, None, "{log}");
    (status.code(), log)
}

/// Returns the files that decide whether, and how, the old release opens a directory.
fn identity_and_life(data: &Path) -> [String; 2] {
    ["identity.toml", "life.toml"].map(|name| std::fs::read_to_string(data.join(name)).unwrap())
}

#[test]
fn a_migration_that_would_claim_a_bucket_changes_nothing_until_it_is_accepted() {
    for released in WITHOUT_LEASE {
        let data = tempfile::tempdir().unwrap();
        copy(&golden(released), data.path());
        let before = identity_and_life(data.path());
        for flags in [
            &[][..],
            &["--migrate-accept", "compaction,unclean-election"],
        ] {
            let (code, log) = failed_start(data.path(), flags);
            assert_eq!(code, Some(1), "{log}");
            for part in [
                "cannot migrate to cluster version 17: ",
                "would claim its prefix in the object store",
                "`ottla serve --migrate-accept bucket`",
            ] {
                assert!(log.contains(part), "{released}: {log}");
            }
            assert_eq!(identity_and_life(data.path()), before, "{released}");
        }

        let broker = Process::start_accepting(data.path(), "bucket", &SETTINGS);
        broker.wait_for_line(&["migrated to cluster version 17"]);
        check(&mut broker.connect(), released);
    }
}

#[test]
fn only_the_start_that_migrates_needs_consent() {
    let all = "compaction,unclean-election,bucket";
    let mut migrated = Process::start_accepting(&golden(WITHOUT_LEASE[0]), all, &SETTINGS);
    migrated.kill();

    let mut restarted = Process::start_on_copy(&migrated.data_dir(), &SETTINGS);
    assert_eq!(level(&mut restarted.connect()), MIGRATED);
    restarted.kill();
    assert_eq!(restarted.lines_with("migrating to"), [""; 0]);
}

#[test]
fn a_blank_consent_accepts_nothing() {
    let data = tempfile::tempdir().unwrap();
    copy(&golden(WITHOUT_LEASE[0]), data.path());
    let (code, log) = failed_start(data.path(), &["--migrate-accept", ""]);
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("would claim its prefix"), "{log}");
}

#[test]
fn an_unknown_effect_is_rejected_with_the_known_ones() {
    let data = tempfile::tempdir().unwrap();
    let (code, log) = failed_start(data.path(), &["--migrate-accept", "all"]);
    assert_eq!(code, Some(2), "{log}");
    assert!(
        log.contains("compaction, unclean-election, bucket"),
        "{log}"
    );
}
