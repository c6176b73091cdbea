//! Checks of the configuration alone: values that are allowed, and hurt.

use super::finding::{Check, Finding};
use crate::config::{Config, Durability, Problem, Problems};

/// A week typed in seconds is ten minutes, and a month is 45.
const RETENTION_MS_MIN: i64 = 3_600_000;

pub(super) fn judge(config: &Result<Config, Problems>) -> Vec<Finding> {
    let mistake = |problem: &Problem| {
        Check::Config
            .problem(problem.to_string(), format!("correct {}, then `ottla config check FILE`", problem.origin))
    };
    match config {
        Err(problems) => problems.0.iter().map(mistake).collect(),
        Ok(config) => {
            let checks = [durability, retention, scrub, verify_partitions, log_level];
            checks.iter().map(|check| check(config)).chain([Check::Config.ok("it has no mistakes")]).collect()
        }
    }
}

fn durability(config: &Config) -> Finding {
    match config.broker.durability {
        Durability::Fsync => Check::Durability.ok("a record is acknowledged when it is synced"),
        Durability::PageCache => Check::Durability.warning(
            "broker.durability is \"page-cache\": a power cut may take acknowledged records of every topic",
            "in [broker]: durability = \"fsync\"; a topic that can bear a loss gets ottla.durability=page-cache",
        ),
    }
}

fn retention(config: &Config) -> Finding {
    match config.topics.retention_ms {
        Some(ms @ ..RETENTION_MS_MIN) => Check::Retention.warning(
            format!("topics.retention_ms is {ms}: records may be deleted after {} s", ms / 1000),
            format!("if seconds were meant, in [topics]: retention_ms = {}", ms * 1000),
        ),
        Some(ms) => Check::Retention.ok(format!("records are kept for {} h", ms / RETENTION_MS_MIN)),
        None => Check::Retention.ok("no record is deleted for its age"),
    }
}

fn scrub(config: &Config) -> Finding {
    match config.limits.scrub_bytes_per_second {
        0 => Check::Scrub.warning(
            "logs are not read in the background: damage stays unseen, perhaps until no good replica is left",
            "in [limits]: scrub_bytes_per_second = 1048576",
        ),
        _ => Check::Scrub.ok("logs are read in the background to find damage"),
    }
}

fn verify_partitions(config: &Config) -> Finding {
    match config.transactions.verify_partitions {
        true => Check::VerifyPartitions.ok("a late batch cannot leave a transaction hanging"),
        false => Check::VerifyPartitions.warning(
            "a late batch can leave a transaction hanging, and read_committed consumers stop before it",
            "in [transactions]: verify_partitions = true",
        ),
    }
}

fn log_level(config: &Config) -> Finding {
    let level = &config.log.level;
    let levels: Vec<&str> = level.split(',').filter_map(|part| part.rsplit('=').next()).collect();
    let harm = match () {
        () if levels.iter().any(|it| matches!(*it, "debug" | "trace")) => "that slows the broker, and fills the log",
        () if levels.iter().all(|it| matches!(*it, "off" | "error")) => "the broker's warnings are not logged",
        () => return Check::LogLevel.ok(format!("log.level is \"{level}\"")),
    };
    Check::LogLevel.warning(format!("log.level is \"{level}\": {harm}"), "in [log]: level = \"info\"")
}
