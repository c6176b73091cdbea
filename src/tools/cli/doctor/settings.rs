//! Checks the configuration for values that are valid but risky.

use ottla_config::{Config, Durability, Problem, Problems};

use super::finding::{Check, Finding};

/// A retention below one hour was probably given in seconds: a week in seconds is read as 10
/// minutes, and a month as about 45.
const RETENTION_MS_MIN: i64 = 3_600_000;

pub(super) fn evaluate(config: &Result<Config, Problems>) -> Vec<Finding> {
    let mistake = |problem: &Problem| {
        Check::Config.problem(
            problem.to_string(),
            format!(
                "correct {}, then run `ottla config check FILE`",
                problem.origin
            ),
        )
    };
    match config {
        Err(problems) => problems.0.iter().map(mistake).collect(),
        Ok(config) => {
            let checks = [durability, retention, scrub, verify_partitions, log_level];
            checks
                .iter()
                .map(|check| check(config))
                .chain([Check::Config.ok("the configuration is valid")])
                .collect()
        }
    }
}

fn durability(config: &Config) -> Finding {
    match config.broker.durability {
        Durability::Fsync => {
            Check::Durability.ok("records are acknowledged only after they are synced")
        }
        Durability::PageCache => Check::Durability.warning(
            "broker.durability is \"page-cache\": any topic may lose acknowledged records on \
             power failure",
            "in [broker]: durability = \"fsync\"; set ottla.durability=page-cache only on topics \
             that can tolerate data loss",
        ),
    }
}

fn retention(config: &Config) -> Finding {
    match config.topics.retention_ms {
        Some(ms @ ..RETENTION_MS_MIN) => Check::Retention.warning(
            format!(
                "topics.retention_ms is {ms}: records may be deleted after {} s",
                ms / 1000
            ),
            format!(
                "if you meant seconds, in [topics]: retention_ms = {}",
                ms * 1000
            ),
        ),
        Some(ms) => {
            Check::Retention.ok(format!("records are kept for {} h", ms / RETENTION_MS_MIN))
        }
        None => Check::Retention.ok("time-based retention is disabled"),
    }
}

fn scrub(config: &Config) -> Finding {
    match config.limits.scrub_bytes_per_second {
        0 => Check::Scrub.warning(
            "background scrubbing is disabled: corruption may go undetected until no intact \
             replica is left",
            "in [limits]: scrub_bytes_per_second = 1048576",
        ),
        _ => Check::Scrub.ok("logs are scrubbed in the background to detect corruption"),
    }
}

fn verify_partitions(config: &Config) -> Finding {
    match config.transactions.verify_partitions {
        true => Check::VerifyPartitions.ok("a late batch cannot leave a transaction hanging"),
        false => Check::VerifyPartitions.warning(
            "a late batch can leave a transaction hanging, which blocks read_committed consumers",
            "in [transactions]: verify_partitions = true",
        ),
    }
}

fn log_level(config: &Config) -> Finding {
    let level = &config.log.level;
    let levels: Vec<&str> = level
        .split(',')
        .filter_map(|part| part.rsplit('=').next())
        .collect();
    let harm = match () {
        () if levels.iter().any(|it| matches!(*it, "debug" | "trace")) => {
            "this slows the broker and floods the log"
        }
        () if levels.iter().all(|it| matches!(*it, "off" | "error")) => {
            "the broker's warnings are not logged"
        }
        () => return Check::LogLevel.ok(format!("log.level is \"{level}\"")),
    };
    Check::LogLevel.warning(
        format!("log.level is \"{level}\": {harm}"),
        "in [log]: level = \"info\"",
    )
}
