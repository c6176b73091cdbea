//! `ottla broker config ...`, which is also `ottla cluster config ...`.

use std::collections::BTreeMap;

use clap::Subcommand;
use ottla_admin_client::cluster_status::BROKER_RESOURCE;
use ottla_admin_client::configs::{config_change, humanize, parse_value, suggest_topic_config};
use ottla_admin_client::impact::{self, ConfigScope};
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_client::Client;
use ottla_notation::suggest::closest;
use ottla_notation::value;
use ottla_protocol::extension::ENFORCE;
use ottla_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use ottla_state::metadata::configs::{DRAIN, THROTTLE_RATES};
use ottla_state::topic_config::{self, Source};
use ottla_state::{broker_config, group_config};
use serde_json::json;

use super::requests::{self, Change, Described, Target, brokers_cell, id_list};

/// Show and change broker configs, for the whole cluster or for one broker.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, \
                  4 no such config or broker."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show broker configs, and where each value comes from.
    ///
    /// A config has several rows if the brokers differ. Named configs are also explained.
    #[command(
        aliases = ["list", "describe"],
        after_help = "Examples:\n  ottla broker config get\n  ottla broker config get \
                      log.retention.ms\n  ottla broker config get --id 2 --format json"
    )]
    Get {
        /// The configs to show. The default is all of them.
        #[arg(value_name = "KEY", value_parser = value::name)]
        keys: Vec<String>,
        /// The output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        #[command(flatten)]
        target: Target,
    },
    /// Set the cluster-wide default of configs, or override it on one broker.
    ///
    /// The change takes effect without a restart. Durations and sizes may have units.
    #[command(
        after_help = "Examples:\n  ottla broker config set log.retention.ms=3d\n  ottla broker \
                      config set leader.replication.throttled.rate=20MB/s\n  ottla broker config \
                      set message.max.bytes=8MiB --id 2"
    )]
    Set {
        /// The configs with their new values.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = requests::word)]
        configs: Vec<String>,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        target: Target,
    },
    /// Delete the cluster-wide default of configs, or one broker's override.
    #[command(
        aliases = ["unset", "reset"],
        after_help = "Examples:\n  ottla broker config delete log.retention.ms\n  ottla broker \
                      config delete message.max.bytes --id 2"
    )]
    Delete {
        /// The configs to delete.
        #[arg(required = true, value_name = "KEY", value_parser = value::name)]
        keys: Vec<String>,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        target: Target,
    },
}

/// Runs `ottla broker config ...`.
pub async fn run(args: &Args) -> Result<(), Failure> {
    match &args.command {
        Command::Get {
            keys,
            format,
            target,
        } => get(keys, *format, target).await,
        Command::Set {
            configs,
            consent,
            target,
        } => {
            let mut changes = Vec::new();
            for (key, typed) in requests::pairs(configs, "KEY=VALUE")? {
                let value = parse_value(&key, &typed).map_err(Failure::Usage)?;
                changes.push((key, Some(value)));
            }
            alter(&changes, *consent, target).await
        }
        Command::Delete {
            keys,
            consent,
            target,
        } => {
            let changes: Vec<_> = keys.iter().map(|key| (key.clone(), None)).collect();
            alter(&changes, *consent, target).await
        }
    }
}

/// One config, as all brokers report it.
#[derive(Default)]
struct BrokerConfig {
    is_read_only: bool,
    documentation: String,
    /// The brokers on which each pair of source and value is in effect.
    values: BTreeMap<(i8, Option<String>), Vec<i32>>,
}

impl BrokerConfig {
    fn add(&mut self, broker: i32, entry: &DescribeConfigsResourceResult) {
        self.is_read_only = entry.read_only;
        self.documentation = entry.documentation.as_deref().unwrap_or("").to_owned();
        // A config without a value of its own, such as log.retention.ms, has the topic's default.
        let default = || Some(topic_config::find_by_broker_name(&entry.name)?.default);
        let value = entry.value.as_deref().or_else(default);
        let key = (entry.config_source, value.map(str::to_owned));
        self.values.entry(key).or_default().push(broker);

        // Show the cluster-wide default even if every broker overrides it.
        for synonym in &entry.synonyms {
            if synonym.source == Source::DynamicDefaultBroker.code() && synonym.name == entry.name {
                let key = (synonym.source, synonym.value.as_deref().map(str::to_owned));
                self.values.entry(key).or_default();
            }
        }
    }

    fn brokers_with(&self, source: Source) -> Option<Vec<i32>> {
        let values = self.values.iter();
        let matching = values.filter(|((code, _), _)| *code == source.code());
        matching
            .map(|(_, ids)| ids.clone())
            .reduce(|a, b| [a, b].concat())
    }
}

type BrokerConfigs = BTreeMap<String, BrokerConfig>;

/// Returns the reported configs, and the defaults of the `named` ones that are hidden while unset.
fn by_name(described: &Described, named: &[String]) -> BrokerConfigs {
    let mut configs = BrokerConfigs::new();
    for (broker, entries) in described {
        for entry in entries {
            let config = configs.entry(entry.name.to_string()).or_default();
            config.add(*broker, entry);
        }
        // Brokers report a throttle only while it is set.
        for name in THROTTLE_RATES {
            if !entries.iter().any(|it| &*it.name == name) {
                let values = &mut configs.entry(name.to_owned()).or_default().values;
                let unset = (Source::Default.code(), None);
                values.entry(unset).or_default().push(*broker);
            }
        }
        // A release without streams groups has none of the hidden configs.
        if !entries
            .iter()
            .any(|it| it.name.starts_with("group.streams."))
        {
            continue;
        }
        for definition in broker_config::definitions() {
            let name = definition.name;
            if group_config::is_hidden_by_default(name)
                && named.iter().any(|it| it == name)
                && !entries.iter().any(|it| &*it.name == name)
            {
                let config = configs.entry(name.to_owned()).or_default();
                config.documentation = definition.doc.to_owned();
                let unset = (Source::Default.code(), Some(definition.default.to_owned()));
                config.values.entry(unset).or_default().push(*broker);
            }
        }
    }
    configs
}

/// Returns the config with this name, or an error that suggests a similar name.
fn find<'a>(configs: &'a BrokerConfigs, name: &str) -> Result<&'a BrokerConfig, Failure> {
    configs.get(name).ok_or_else(|| {
        let of_topic = || topic_config::find(suggest_topic_config(name).unwrap_or(name));
        let similar = closest(name, configs.keys().map(String::as_str));
        let hint = match similar.or_else(|| of_topic()?.broker_name) {
            Some(similar) => format!("did you mean {similar}?"),
            None => "`ottla broker config get` lists them".to_owned(),
        };
        Failure::NotFound(format!("there is no broker config {}: {hint}", shown(name)))
    })
}

fn source_name(code: i8) -> &'static str {
    let names = [
        (Source::DynamicBroker, "dynamic-broker"),
        (Source::DynamicDefaultBroker, "dynamic-default-broker"),
        (Source::StaticBroker, "static-broker"),
        (Source::Default, "default"),
    ];
    let found = names.into_iter().find(|(it, _)| it.code() == code);
    found.map_or("unknown", |(_, name)| name)
}

fn with_unit(name: &str, value: &str) -> String {
    match humanize(name, value) {
        Some(readable) => format!("{value} ({readable})"),
        None => value.to_owned(),
    }
}

async fn get(keys: &[String], format: Format, target: &Target) -> Result<(), Failure> {
    let (mut client, brokers) = target.connect().await?;
    let described = requests::describe(&mut client, BROKER_RESOURCE, &brokers).await?;
    let mut configs = by_name(&described, keys);
    for key in keys {
        find(&configs, key)?;
    }
    configs.retain(|name, _| keys.is_empty() || keys.contains(name));

    let all = configs.iter().flat_map(|(name, config)| {
        let values = config.values.iter();
        values.map(move |((source, value), ids)| (name, config, source_name(*source), value, ids))
    });
    if format == Format::Json {
        let all = all.map(|(name, config, source, value, ids)| {
            json!({"name": name, "value": value, "source": source,
                   "read_only": config.is_read_only, "brokers": ids})
        });
        return print_json(&json!({ "configs": all.collect::<Vec<_>>() }));
    }

    // The value is last, because a few values are long.
    let rows = all.map(|(name, config, source, value, ids)| {
        [
            name.clone(),
            brokers_cell(ids, described.len()),
            source.to_owned(),
            if config.is_read_only { "yes" } else { "no" }.to_owned(),
            with_unit(name, value.as_deref().unwrap_or("-")),
        ]
    });
    let columns = ["CONFIG", "BROKERS", "SOURCE", "READ-ONLY", "VALUE"];
    print_table(columns, &rows.collect::<Vec<_>>())?;
    for (name, config) in &configs {
        if !keys.is_empty() && !config.documentation.is_empty() {
            print_text(&format!("\n{name}: {}\n", shown(&config.documentation)))?;
        }
    }
    Ok(())
}

async fn alter(changes: &[Change], consent: Consent, target: &Target) -> Result<(), Failure> {
    let (mut client, brokers) = target.select(consent.connect(&target.connect).await?)?;
    let described = requests::describe(&mut client, BROKER_RESOURCE, &brokers).await?;
    let names: Vec<String> = changes.iter().map(|(name, _)| name.clone()).collect();
    let configs = by_name(&described, &names);
    for name in &names {
        // These configs have commands of their own, which check and explain more.
        let command = [(DRAIN, "cluster drain"), (ENFORCE, "acl enforce")];
        if let Some((_, command)) = command.iter().find(|(it, _)| it == name) {
            return Err(Failure::Usage(format!(
                "change {name} with `ottla {command}`"
            )));
        }
        let config = find(&configs, name)?;
        if config.is_read_only {
            let why = format!("{name} is read-only. {}", config.documentation);
            return Err(Failure::Rejected(why));
        }
    }

    let change = |(name, value): &Change| config_change(name, value.as_deref());
    let altered: Vec<_> = changes.iter().map(change).collect();
    let assess = async |client: &mut Client| {
        impact::of_config_change(client, ConfigScope::Brokers(target.id), &altered).await
    };
    consent.review(&mut client, assess).await?;
    let dry_run = consent.dry_run;
    requests::alter(&mut client, (BROKER_RESOURCE, target.id), changes, dry_run).await?;

    let (scope, source) = match target.id {
        Some(id) => (format!("broker {id}"), Source::DynamicBroker),
        None => ("the cluster".to_owned(), Source::DynamicDefaultBroker),
    };
    for (name, value) in changes {
        let config = find(&configs, name)?;
        let [set, deleted] = if dry_run {
            ["would set", "would delete"]
        } else {
            ["set", "deleted"]
        };
        let is_temporary = target.id.is_some() && THROTTLE_RATES.contains(&name.as_str());
        let until = if is_temporary {
            ", until it restarts"
        } else {
            ""
        };
        let line = match value {
            Some(value) => format!("{set} {name}={} for {scope}{until}", with_unit(name, value)),
            None if config.brokers_with(source).is_some() => {
                format!("{deleted} {name} for {scope}")
            }
            None => format!("{name} is not set for {scope}"),
        };
        print_text(&format!("{}\n", shown(&line)))?;

        if let (None, Some(ids)) = (target.id, config.brokers_with(Source::DynamicBroker)) {
            notice!(
                "ottla: {name} is overridden on broker {}: remove an override with `ottla broker \
                 config delete {name} --id {}`",
                id_list(&ids),
                ids[0]
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_default_is_shown_only_for_brokers_that_have_the_config() {
        let entry = DescribeConfigsResourceResult {
            name: "group.streams.session.timeout.ms".into(),
            ..Default::default()
        };
        let described = Described::from([(1, Vec::new()), (2, vec![entry])]);
        let name = "group.streams.num.warmup.replicas";
        let configs = by_name(&described, &[name.to_owned()]);
        assert_eq!(configs[name].brokers_with(Source::Default), Some(vec![2]));
    }
}
