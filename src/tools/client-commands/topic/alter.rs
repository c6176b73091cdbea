//! `ottla topic alter`.

use ottla_admin_client::configs::{APPEND, SET, SUBTRACT, config_change};
use ottla_admin_client::impact::{self, ConfigScope};
use ottla_cli_common::connect::{Connect, Failure, config};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_client::{Client, TOPIC_RESOURCE};
use ottla_notation::value;
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};

/// Change topic configs.
///
/// Configs that are not specified keep their values. A change that retains less shows how many
/// records it affects, and asks on a terminal. A dry run also validates the request.
#[derive(Debug, clap::Args)]
#[command(
    visible_alias = "alter-config",
    after_help = "Examples:\n  ottla topic alter orders --set retention.ms=1h --set \
                  segment.bytes=16MiB\n  ottla topic alter orders --unset retention.ms\n  \
                  ottla topic alter orders --append cleanup.policy=compact"
)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true).args(["set", "unset", "append", "subtract"])))]
pub struct Args {
    /// The topics.
    #[arg(required = true, value_name = "TOPIC", value_parser = value::topic)]
    topics: Vec<String>,
    /// Set a config; may be repeated. Times and sizes may have a unit, like 7d or 1GiB.
    #[arg(short, long, aliases = ["config", "add-config"], value_name = "KEY=VALUE", value_parser = config)]
    set: Vec<(String, String)>,
    /// Reset configs to their defaults; may be repeated.
    #[arg(short, long, value_delimiter = ',', value_name = "KEY,...", aliases = ["delete", "delete-config"], value_parser = value::name)]
    unset: Vec<String>,
    /// Add an element to a list config; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = config)]
    append: Vec<(String, String)>,
    /// Remove an element from a list config; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = config)]
    subtract: Vec<(String, String)>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

impl Args {
    fn changes(&self) -> Vec<AlterableConfig> {
        let with_value = |operation: i8| {
            move |(name, value): &(String, String)| AlterableConfig {
                name: name.as_str().into(),
                config_operation: operation,
                value: Some(value.as_str().into()),
            }
        };
        let unset = |name: &String| config_change(name, None);
        let changes = self
            .set
            .iter()
            .map(with_value(SET))
            .chain(self.unset.iter().map(unset));
        changes
            .chain(self.append.iter().map(with_value(APPEND)))
            .chain(self.subtract.iter().map(with_value(SUBTRACT)))
            .collect()
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.consent.connect(&args.connect).await?;
    let topics: Vec<&str> = args.topics.iter().map(String::as_str).collect();
    let assess = async |client: &mut Client| {
        impact::of_config_change(client, ConfigScope::Topics(&topics), &args.changes()).await
    };
    args.consent.review(&mut client, assess).await?;

    let resource = |name: &String| AlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.as_str().into(),
        configs: args.changes(),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: args.topics.iter().map(resource).collect(),
        validate_only: args.consent.dry_run,
    };
    let response = client.call_controller(&request).await?;
    let outcomes: Vec<_> = response
        .responses
        .iter()
        .map(|result| {
            Outcome::new(
                &result.resource_name,
                result.error_code,
                result.error_message.as_deref(),
            )
        })
        .collect();
    check("altering topic", &outcomes)
}
