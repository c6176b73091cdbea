//! The output that `ottla cluster backup`, `verify` and `erase` share.

use ottla_admin_client::storage_operation::OperationReport;
use ottla_base::printable::shown;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_table, print_text};

pub(super) fn print_progress(line: &str) {
    notice!("ottla: {}", shown(line));
}

/// Prints the partitions' problems and notes, if there are any, and then `summary`.
pub(super) fn print_results(report: &OperationReport, summary: &str) -> Result<(), Failure> {
    let rows = report.rows();
    if !rows.is_empty() {
        print_table(["PARTITION", "DETAILS"], &rows)?;
        print_text("\n")?;
    }
    print_text(summary)
}

/// Returns a line that names the uncovered topics, or nothing if there are none.
pub(super) fn uncovered_line(report: &OperationReport) -> String {
    if report.uncovered.is_empty() {
        return String::new();
    }
    let names = shown(&report.uncovered.join(", "));
    format!("No backup covers the records of these topics: {names}\n")
}

/// Fails with `what` and the first problem, if there is one.
pub(super) fn check_problems(what: &str, problems: &[String]) -> Result<(), Failure> {
    let why = match problems {
        [] => return Ok(()),
        [only] => format!("{what}: {only}"),
        [first, rest @ ..] => format!("{what}: {first} (and {} more)", rest.len()),
    };
    Err(Failure::Rejected(shown(&why)))
}

/// Returns the failure for a `--topic` whose records are not uploaded.
pub(super) fn uncovered_topic(topic: &str) -> Failure {
    Failure::Rejected(format!(
        "no backup covers the records of {}: check its configs remote.storage.enable, \
         remote.log.copy.disable and ottla.backup.enable",
        shown(topic)
    ))
}
