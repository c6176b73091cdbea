//! `ottla topic alter`.

use ottla_admin::outcome::{Outcome, check};
use ottla_client::TOPIC_RESOURCE;
use ottla_command::connect::{Connect, Failure, config};
use ottla_command::value;
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};

/// The SET operation code of IncrementalAlterConfigs (KIP-339). The other operations follow.
pub(crate) const SET: i8 = 0;
pub(crate) const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Change topic configs.
///
/// Configs that are not specified keep their values.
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
    /// Validate the request without changing anything.
    #[arg(long)]
    dry_run: bool,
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
        let unset = |name: &String| AlterableConfig {
            name: name.as_str().into(),
            config_operation: DELETE,
            value: None,
        };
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
    let mut client = args.connect.client().await?;
    let resource = |name: &String| AlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.as_str().into(),
        configs: args.changes(),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: args.topics.iter().map(resource).collect(),
        validate_only: args.dry_run,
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
