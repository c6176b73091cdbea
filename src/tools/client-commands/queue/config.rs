//! `ottla queue config`.

use ottla_admin_client::configs::config_change;
use ottla_admin_client::impact;
use ottla_admin_client::queues::dead_letters::find_problem;
use ottla_admin_client::queues::{alter_group_configs, group_configs, validate_group_configs};
use ottla_cli_common::connect::{Connect, Failure, Format, config};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table};
use ottla_client::Client;
use ottla_notation::value;
use ottla_state::group_config::DEAD_LETTER_TOPIC;
use serde_json::{Map, json};

/// Show or change a group's configs.
///
/// The group need not exist yet. Configs that are not specified keep their values.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla queue config shipping\n  ottla queue config shipping --set \
                  share.retry.backoff.ms=1000 --set share.ordering=key"
)]
pub struct Args {
    /// The group, of any type.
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
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let set = args
        .set
        .iter()
        .map(|(name, value)| config_change(name, Some(value)));
    let changes: Vec<_> = set
        .chain(args.unset.iter().map(|name| config_change(name, None)))
        .collect();
    if !changes.is_empty() {
        let mut client = args.consent.connect(&args.connect).await?;
        let assess = async |client: &mut Client| {
            impact::of_group_config_change(client, &args.group, &changes).await
        };
        let reviewed = args.consent.review(&mut client, assess).await?;
        if args.consent.dry_run {
            validate_group_configs(&mut client, &args.group, changes).await?;
            return reviewed.finish_dry_run(args.format, false);
        }

        alter_group_configs(&mut client, &args.group, changes).await?;
        if let Some((_, topic)) = args.set.iter().rfind(|(name, _)| name == DEAD_LETTER_TOPIC)
            && !topic.is_empty()
            && let Some(problem) = find_problem(&mut client, &args.group, topic).await
        {
            notice!("ottla: warning: {problem}. Until then, dead letters cannot be written.");
        }
        return Ok(());
    }

    let mut client = args.connect.client().await?;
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
