//! `ottla queue config`.

use ottla_admin::queues::dead_letters::find_problem;
use ottla_admin::queues::{alter_group_configs, group_configs};
use ottla_command::connect::{Connect, Failure, Format, config, print_json, print_table};
use ottla_command::value;
use ottla_protocol::messages::incremental_alter_configs::AlterableConfig;
use ottla_state::group_config::DEAD_LETTER_TOPIC;
use serde_json::{Map, json};

use crate::topic::alter::{DELETE, SET};

/// Show or change a group's configs.
///
/// The group need not exist yet. Configs that are not specified keep their values.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla queue config shipping\n  ottla queue config shipping --set \
                  share.retry.backoff.ms=1000 --set share.ordering=key"
)]
pub struct Args {
    /// The share group.
    #[arg(value_parser = value::group)]
    group: String,
    /// Set a config; may be repeated.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = config)]
    set: Vec<(String, String)>,
    /// Reset configs to their defaults; may be repeated.
    #[arg(short, long, value_delimiter = ',', value_name = "KEY,...", value_parser = value::name)]
    unset: Vec<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let change = |name: &str, config_operation, value: Option<&str>| AlterableConfig {
        name: name.into(),
        config_operation,
        value: value.map(Into::into),
    };
    let set = args
        .set
        .iter()
        .map(|(name, value)| change(name, SET, Some(value)));
    let changes: Vec<_> = set
        .chain(args.unset.iter().map(|name| change(name, DELETE, None)))
        .collect();
    if !changes.is_empty() {
        alter_group_configs(&mut client, &args.group, changes).await?;
        if let Some((_, topic)) = args.set.iter().rfind(|(name, _)| name == DEAD_LETTER_TOPIC)
            && !topic.is_empty()
            && let Some(problem) = find_problem(&mut client, &args.group, topic).await
        {
            eprintln!("ottla: warning: {problem}. Until then, dead letters cannot be written.");
        }
        return Ok(());
    }

    let configs = group_configs(&mut client, &args.group).await?.into_iter();
    if args.format == Format::Json {
        let configs: Map<_, _> = configs
            .map(|(name, (value, _))| (name, json!(value)))
            .collect();
        return print_json(&json!({"group": args.group, "configs": configs}));
    }
    let rows = configs.map(|(name, (value, is_set))| {
        [
            name,
            value,
            if is_set { "group" } else { "default" }.to_owned(),
        ]
    });
    print_table(["CONFIG", "VALUE", "SOURCE"], &rows.collect::<Vec<_>>())
}
