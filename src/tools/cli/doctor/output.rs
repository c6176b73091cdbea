//! Formats findings as text or JSON.

use std::fmt::Write as _;

use ottla_notation::value::shown;
use serde_json::{Value, json};

use super::finding::{Finding, Severity};
use crate::host::LocalBroker;

fn count(findings: &[Finding], severity: Severity) -> usize {
    findings
        .iter()
        .filter(|finding| finding.severity == severity)
        .count()
}

/// Formats the findings as text. The most severe findings come last, so that they stay visible in a
/// terminal.
pub(crate) fn text(broker: &LocalBroker, findings: &[Finding]) -> String {
    let file = broker
        .file
        .as_ref()
        .map_or("no file (using defaults)".to_owned(), |file| {
            file.display().to_string()
        });
    let data_dir = broker
        .data_dir
        .as_ref()
        .map_or("unknown".to_owned(), |dir| dir.display().to_string());
    let process = broker
        .process
        .as_ref()
        .map_or("no running broker found".to_owned(), |it| {
            format!("process {}", it.id)
        });
    let mut text = format!(
        "Configuration   {file}\nData directory  {data_dir}\nBroker          {process}\n\n"
    );

    let mut sorted: Vec<&Finding> = findings.iter().collect();
    sorted.sort_by_key(|finding| finding.severity);
    for Finding {
        check,
        severity,
        message,
        fix,
    } in sorted
    {
        let (gap, name) = match severity {
            Severity::Ok | Severity::Skipped => ("", severity.name().to_owned()),
            _ => ("\n", severity.name().to_uppercase()),
        };
        // Writing to a string does not fail.
        let _ = writeln!(text, "{gap}{name:<9}{:<19}{}", check.name(), shown(message));
        let _ = fix
            .iter()
            .try_for_each(|fix| writeln!(text, "{:<9}{:<19}{}", "", "to fix:", shown(fix)));
    }

    let counted = |severity: Severity| match count(findings, severity) {
        1 => format!("1 {}", severity.name()),
        number => format!("{number} {}s", severity.name()),
    };
    let [problems, warnings, notes] =
        [Severity::Problem, Severity::Warning, Severity::Note].map(counted);
    let [ok, skipped] = [Severity::Ok, Severity::Skipped].map(|severity| count(findings, severity));
    text + &format!("\n{problems}, {warnings}, {notes}; {ok} ok, {skipped} skipped\n")
}

pub(crate) fn json(broker: &LocalBroker, findings: &[Finding]) -> Value {
    let finding = |it: &Finding| {
        let Finding {
            check,
            severity,
            message,
            fix,
        } = it;
        json!({"check": check.name(), "severity": severity.name(), "message": message, "fix": fix})
    };
    json!({"config": broker.file.as_ref().map(|file| file.to_string_lossy()),
           "data_dir": broker.data_dir.as_ref().map(|dir| dir.to_string_lossy()),
           "pid": broker.process.as_ref().map(|process| process.id),
           "problems": count(findings, Severity::Problem), "warnings": count(findings, Severity::Warning),
           "skipped": count(findings, Severity::Skipped), "findings": findings.iter().map(finding).collect::<Vec<_>>()})
}
