//! Checks that the host's clock is synchronized by a time service.

use std::time::Duration;

use super::finding::{Check, Finding, Observation};
use crate::host::program;

const PROGRAM_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether the clock is synchronized, and the name of the program that reported this.
pub(super) fn gather() -> Observation<(bool, &'static str)> {
    let systemd = || {
        query_sync_status(
            "timedatectl",
            &["show", "--property=NTPSynchronized", "--value"],
            "yes",
            "no",
        )
    };
    // The last field is the leap status, which is "Insert second" or "Delete second" on rare days.
    let chrony = || query_sync_status("chronyc", &["-c", "tracking"], "Normal", "Not synchronised");
    systemd().or_else(|first| chrony().map_err(|second| format!("{first}; {second}")))
}

fn query_sync_status(
    name: &'static str,
    arguments: &[&str],
    yes: &str,
    no: &str,
) -> Observation<(bool, &'static str)> {
    let printed = program::output(name, arguments, PROGRAM_TIMEOUT, 1024)?;
    match String::from_utf8_lossy(&printed).trim().rsplit(',').next() {
        Some(last) if last == yes || last == no => Ok((last == yes, name)),
        _ => Err(format!("{name} did not report the synchronization status")),
    }
}

pub(super) fn evaluate(status: &Observation<(bool, &'static str)>) -> Finding {
    Check::ClockSync.of(status, |(is_synchronised, program)| match is_synchronised {
        true => Check::ClockSync.ok(format!("{program} reports that the clock is synchronized")),
        false => Check::ClockSync.warning(
            format!(
                "{program} reports that the clock is not synchronized: retention, timeouts and \
                 certificate validation depend on it"
            ),
            "sudo timedatectl set-ntp true; with chrony, `chronyc sources` shows which servers \
             are unreachable",
        ),
    })
}
