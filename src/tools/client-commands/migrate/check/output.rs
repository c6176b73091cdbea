//! Formats the findings as text or JSON.

use ottla_admin_client::impact::{abbreviated, counted};
use ottla_base::printable::shown;
use ottla_cli_common::exit::Exit;
use serde_json::{Value, json};

use super::findings::{Findings, Severity};
use crate::migrate::inventory::Inventory;

const COLUMNS: usize = 100;

fn partitions(inventory: &Inventory) -> usize {
    inventory.topics.values().map(|it| it.partitions).sum()
}

/// Formats a paragraph with an indented label. A command in backticks stays on one line.
fn paragraph(label: &str, content: &str) -> String {
    let mut words = Vec::<String>::new();
    for word in shown(content).split(' ') {
        match words.last_mut() {
            Some(last) if last.matches('`').count() % 2 == 1 => *last = format!("{last} {word}"),
            _ => words.push(word.to_owned()),
        }
    }

    let (mut text, mut line) = (String::new(), format!("  {label}"));
    let indent = line.len();
    for word in words {
        if line.len() > indent && line.chars().count() + word.chars().count() > COLUMNS {
            text.push_str(line.trim_end());
            text.push('\n');
            line = " ".repeat(indent);
        }
        line.push_str(&word);
        line.push(' ');
    }
    format!("{text}{}\n", line.trim_end())
}

/// The most severe findings come last, so that they stay visible in a terminal.
pub(super) fn text(inventory: &Inventory, findings: &Findings) -> String {
    let mut text = format!(
        "Cluster {}: {}, {}, {}, {}\n",
        shown(inventory.cluster_id.as_deref().unwrap_or("without an id")),
        counted(inventory.broker_count, "broker"),
        counted(inventory.topics.len(), "topic"),
        counted(partitions(inventory), "partition"),
        counted(inventory.groups.len(), "group"),
    );
    for (finding, items) in &findings.all {
        let (severity, check) = (finding.severity.name().to_uppercase(), finding.check.name());
        let accepted = if findings.is_accepted(finding) {
            " (accepted)"
        } else {
            ""
        };
        text += &format!("\n{severity} {check}{accepted}\n");
        text += &paragraph("", &finding.message);
        if finding.check.lists_settings() {
            text.extend(items.iter().map(|item| format!("    {}\n", shown(item))));
        } else if !items.is_empty() {
            text += &paragraph("Affects: ", &abbreviated(items.iter()));
        }
        text += &paragraph("To do:   ", &finding.fix);
    }

    let [blockers, differences, notes] = [Severity::Blocker, Severity::Difference, Severity::Note]
        .map(|severity| counted(findings.count(severity), severity.name()));
    let unchecked = findings.count(Severity::Unchecked);
    let verdict = match findings.exit() {
        Exit::Done => "Nothing blocks a migration.",
        Exit::Incomplete => "The check is incomplete.",
        _ => "Resolve the blockers before you migrate.",
    };
    text + &format!("\n{blockers}, {differences}, {notes}, {unchecked} unchecked. {verdict}\n")
}

pub(super) fn json(inventory: &Inventory, findings: &Findings) -> Value {
    let all = findings.all.iter().map(|(it, items)| {
        json!({"check": it.check.name(), "severity": it.severity.name(), "message": it.message,
               "fix": it.fix, "items": items, "accepted": findings.is_accepted(it)})
    });
    let topics = inventory.topics.values();
    let bytes = topics.fold(0, |sum: u64, it| sum.saturating_add(it.bytes));
    json!({"cluster_id": inventory.cluster_id, "brokers": inventory.broker_count,
           "topics": inventory.topics.len(), "partitions": partitions(inventory),
           "groups": inventory.groups.len(), "bytes": inventory.has_sizes().then_some(bytes),
           "blockers": findings.count(Severity::Blocker),
           "differences": findings.count(Severity::Difference),
           "notes": findings.count(Severity::Note), "unchecked": findings.count(Severity::Unchecked),
           "findings": all.collect::<Vec<_>>()})
}
