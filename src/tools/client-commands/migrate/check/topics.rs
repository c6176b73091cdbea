//! Checks the topics' sizes, replication and configs.

use ottla_admin_client::impact::counted;
use ottla_notation::units::in_units;
use ottla_protocol::batch::BATCH_BYTES_MAX;
use ottla_state::metadata::{PARTITIONS_MAX, PARTITIONS_PER_REQUEST_MAX, REPLICAS_PER_BROKER_MAX};
use ottla_state::topic_config::{self, tiering};

use super::findings::{Check, Findings};
use crate::migrate::compatibility::why_ignored;
use crate::migrate::inventory::{Configs, Inventory, Topic};

const MESSAGE_BYTES: &str = "max.message.bytes";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

pub(super) fn check(inventory: &Inventory, findings: &mut Findings) {
    check_partition_count(inventory, findings);
    for (name, topic) in &inventory.topics {
        check_partitions(name, topic, findings);
        check_replication(name, topic, findings);
        check_translation(name, topic, findings);
        if let Some(configs) = &topic.configs {
            check_overrides(name, configs, findings);
            check_effective_configs(name, configs, findings);
        }
        if name.ends_with("-changelog") {
            let message = "These look like Kafka Streams changelogs. The checkpoints of local \
                           state stores hold their offsets, which only a cluster link keeps.";
            let fix = "Use `ottla link create`. With any other copy, delete each instance's \
                       state.dir before it starts on Ottla.";
            findings
                .difference(Check::StreamsState, message, fix)
                .insert(name.clone());
        }
    }
}

fn check_partition_count(inventory: &Inventory, findings: &mut Findings) {
    let topics = || inventory.topics.values();
    let partitions: usize = topics().map(|it| it.partitions).sum();
    if partitions > PARTITIONS_MAX {
        let message = format!(
            "The topics have {partitions} partitions. An Ottla cluster holds at most \
             {PARTITIONS_MAX}."
        );
        findings.blocker(
            Check::Partitions,
            message,
            "Delete topics, or split them across clusters.",
        );
    }
    let replicas: usize = topics()
        .map(|it| it.partitions * it.replication_factor)
        .sum();
    let needed = replicas.div_ceil(REPLICAS_PER_BROKER_MAX);
    if needed > 1 {
        let message = format!(
            "The topics have {replicas} replicas. An Ottla broker holds at most \
             {REPLICAS_PER_BROKER_MAX}."
        );
        let fix = format!("Run at least {needed} brokers; see docs/guides/scaling.md.");
        findings.difference(Check::Partitions, message, fix);
    }
}

fn check_partitions(name: &str, topic: &Topic, findings: &mut Findings) {
    if topic.has_leaderless_partition {
        let message = "Some partitions have no leader, so their records cannot be copied.";
        let fix = "Bring their replicas back online in Kafka.";
        findings
            .blocker(Check::Partitions, message, fix)
            .insert(name.to_owned());
    }
    if topic.partitions > PARTITIONS_PER_REQUEST_MAX {
        let message = format!(
            "One request creates at most {PARTITIONS_PER_REQUEST_MAX} partitions, so larger topics \
             are not created automatically."
        );
        let fix = "Create them with `ottla topic create`, and grow them with \
                   `ottla topic add-partitions` before you copy.";
        findings
            .difference(Check::Partitions, message, fix)
            .insert(name.to_owned());
    }
}

fn check_replication(name: &str, topic: &Topic, findings: &mut Findings) {
    let replicas = topic.replication_factor;
    let majority = replicas / 2 + 1;
    let raise = format!(
        "A link's mirrors get Ottla's default replication factor. Without a link, create these \
         topics with `ottla migrate copy --replication-factor {} --topics ...`.{}",
        (replicas + 1).max(3),
        match replicas {
            2 => " If applications create such topics, set topics.round_up_replication_factor.",
            _ => "",
        }
    );
    if replicas == 1 {
        let message = "With replication factor 1, a partition is unavailable while its broker is \
                       offline, as in Kafka.";
        let fix = format!("To tolerate a failure, run three brokers. {raise}");
        findings
            .note(Check::ReplicationFactor, message, fix)
            .insert(name.to_owned());
    } else if replicas.is_multiple_of(2) {
        let message = format!(
            "A partition needs a majority of its replicas for reads and writes. With replication \
             factor {replicas}, that is {majority}, so it tolerates {}.",
            match replicas - majority {
                0 => "no offline broker, not even during a rolling restart".to_owned(),
                spare => format!("only {}", counted(spare, "offline broker")),
            }
        );
        findings
            .difference(Check::ReplicationFactor, message, raise)
            .insert(name.to_owned());
    }

    let in_sync = topic
        .configs
        .as_ref()
        .and_then(|it| it.get("min.insync.replicas"));
    let Some(in_sync) = in_sync.and_then(|it| it.trim().parse::<usize>().ok()) else {
        return;
    };
    if replicas >= 3 && in_sync < majority {
        let message = format!(
            "With min.insync.replicas={in_sync}, Kafka accepts writes while {in_sync} of \
             {replicas} replicas are in sync. Ottla needs a majority, {majority}, for reads and \
             for writes with any acks setting."
        );
        let fix = "Take fewer brokers offline at a time, or raise the replication factor.";
        findings
            .difference(Check::MinInsyncReplicas, message, fix)
            .insert(name.to_owned());
    } else if replicas >= 3 && in_sync >= replicas {
        let message = "min.insync.replicas is not below the replication factor, so acks=all \
                       writes are rejected as soon as one replica is down, as in Kafka.";
        let fix = "Consider removing it: every write already waits until a majority has synced it.";
        findings
            .note(Check::MinInsyncReplicas, message, fix)
            .insert(name.to_owned());
    }
}

fn check_translation(name: &str, topic: &Topic, findings: &mut Findings) {
    if let Some(why) = &topic.untranslatable {
        let message = format!("A cluster link cannot mirror these topics. {why}.");
        let items = findings.blocker(Check::TopicConfigs, message, "Change the value in Kafka.");
        items.insert(name.to_owned());
    }
    for (config, value) in &topic.omitted {
        let message = format!("Ottla has no equivalent of {config}={value}, and uses its default.");
        let items = findings.note(Check::TopicConfigs, message, "Nothing.");
        items.insert(name.to_owned());
    }
}

fn check_overrides(topic: &str, configs: &Configs, findings: &mut Findings) {
    for (name, value) in &configs.overrides {
        // These two have their own checks, which also cover an inherited value.
        if [MESSAGE_BYTES, UNCLEAN_ELECTION].contains(&name.as_str()) {
            continue;
        }
        let Some(definition) = topic_config::find(name) else {
            let message = format!("Ottla does not have the topic config {name}, and rejects it.");
            let fix = format!(
                "Remove it from the topics and from whatever creates them. `ottla migrate copy` \
                 omits it, and `ottla topic import` needs `--skip-config {name}`."
            );
            findings
                .blocker(Check::TopicConfigs, message, fix)
                .insert(topic.to_owned());
            continue;
        };
        if let Err(error) = definition.check_new(value) {
            let message = format!("Ottla rejects this value. {error}.");
            let fix = "Change the value in Kafka, or omit it with `--skip-config`.";
            findings
                .blocker(Check::TopicConfigs, message, fix)
                .insert(topic.to_owned());
        } else if let Some(reason) = why_ignored(definition) {
            let message = format!("Ottla accepts {name} but ignores it, because {reason}.");
            findings
                .note(Check::TopicConfigs, message, "Nothing.")
                .insert(topic.to_owned());
        }
    }
}

fn check_effective_configs(topic: &str, configs: &Configs, findings: &mut Findings) {
    let is_on = |name: &str| {
        configs
            .get(name)
            .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
    };
    let size = topic_config::find(MESSAGE_BYTES).zip(configs.get(MESSAGE_BYTES));
    if size.is_some_and(|(definition, value)| definition.check_new(value).is_err()) {
        let message = format!(
            "{MESSAGE_BYTES} is above Ottla's maximum, {BATCH_BYTES_MAX} ({}).",
            in_units(BATCH_BYTES_MAX.into())
        );
        let fix = "Lower it in Kafka. A record that is larger than the maximum cannot be copied.";
        findings
            .blocker(Check::MessageSize, message, fix)
            .insert(topic.to_owned());
    }
    if is_on(UNCLEAN_ELECTION) {
        let message = "Ottla elects no replica that is behind while the others are offline. This \
                       config only lets a partition continue without a data directory that was replaced.";
        let fix = "If the brokers are lost for good, run `ottla cluster unsafe-recover`. Add it \
                   to your runbook.";
        findings
            .difference(Check::UncleanElection, message, fix)
            .insert(topic.to_owned());
    }
    if is_on(tiering::REMOTE_ENABLE) {
        let message = "Ottla cannot read Kafka's remote segments, so tiered records must be copied \
                       through Kafka's brokers. They are not included in the size of the topics.";
        let fix = "Set storage.url on Ottla's brokers before you create these topics; see \
                   docs/guides/tiered-storage.md.";
        findings
            .difference(Check::TieredStorage, message, fix)
            .insert(topic.to_owned());
    }
}
