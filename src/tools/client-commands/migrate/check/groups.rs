//! Checks groups, their configs, transactions and client metrics.

use ottla_state::group_config;

use super::findings::{Check, Findings};
use crate::migrate::compatibility::why_ignored;
use crate::migrate::inventory::Inventory;

pub(super) fn check(inventory: &Inventory, findings: &mut Findings) {
    for group in &inventory.groups {
        let items = match group.group_type.to_lowercase().as_str() {
            "streams" => {
                let message = "Ottla supports streams groups. A cluster link and `ottla topic \
                               import` copy their offsets, but MirrorMaker 2 does not.";
                let fix = "Stop these applications before the last copy, and copy their internal \
                           topics too.";
                findings.note(Check::StreamsGroups, message, fix)
            }
            "share" => {
                let message = "Ottla supports share groups, but their delivery state cannot be \
                               copied. Only a cluster link copies their start offsets.";
                let fix = "Let them finish every record in Kafka. Without a link, before producers \
                           start, run `ottla queue reset GROUP --topic TOPIC --to end --apply`.";
                findings.difference(Check::ShareGroups, message, fix)
            }
            _ => {
                let message = "A cluster link keeps every offset. `ottla topic import` and \
                               MirrorMaker 2 may change them, and translate those of these groups.";
                let fix = "Without a link, find the applications that store offsets elsewhere, such \
                           as in a database or a Flink savepoint, and reposition them by timestamp.";
                findings.note(Check::ConsumerGroups, message, fix)
            }
        };
        items.insert(group.group_id.to_string());
    }

    for (group, configs) in &inventory.group_configs {
        for (name, value) in configs {
            check_config(group, name, value, findings);
        }
    }
    for id in &inventory.open_transactions {
        let message = "These transactional ids have an open transaction. A partition is copied \
                       only up to its oldest open transaction.";
        let fix = "Run the check again after the producers have stopped, and wait until no \
                   transaction is open.";
        findings
            .difference(Check::Transactions, message, fix)
            .insert(id.clone());
    }
    for name in &inventory.client_metrics {
        let message = "These client metrics subscriptions (KIP-714) are not copied.";
        let fix = "Set admin.otlp, and create them with kafka-client-metrics.sh.";
        findings
            .difference(Check::ClientMetrics, message, fix)
            .insert(name.clone());
    }
}

fn check_config(group: &str, name: &str, value: &str, findings: &mut Findings) {
    let definition = group_config::find(name);
    let items = match definition.map(|it| (it.check(value), why_ignored(it))) {
        None => {
            let message = format!("Ottla does not have the group config {name}.");
            findings.difference(
                Check::GroupConfigs,
                message,
                "`ottla migrate copy` omits it.",
            )
        }
        Some((Err(error), _)) => {
            let message = format!("Ottla rejects this value. {error}.");
            findings.blocker(Check::GroupConfigs, message, "Change the value in Kafka.")
        }
        Some((Ok(()), Some(reason))) => {
            let message = format!("Ottla accepts {name} but ignores it, because {reason}.");
            findings.note(Check::GroupConfigs, message, "Nothing.")
        }
        Some((Ok(()), None)) => {
            let message = "These groups have configs, which Ottla supports.";
            findings.note(Check::GroupConfigs, message, "Run `ottla migrate copy`.")
        }
    };
    items.insert(group.to_owned());
}
