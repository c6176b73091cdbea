//! `ottla group list`.

use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table};
use ottla_cli_common::reports::groups_with_warning;
use ottla_notation::value;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_protocol::value::Text;
use serde_json::json;

/// Kafka's names for the states of all group types.
const STATES: [&str; 8] = [
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "Stable",
    "NotReady",
    "Dead",
];
const TYPES: [&str; 4] = ["classic", "consumer", "share", "streams"];

/// List consumer groups.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla group list\n  ottla group list --state Empty --type consumer \
                  --format json"
)]
pub struct Args {
    /// List only groups in these states: Empty, PreparingRebalance, CompletingRebalance, Assigning,
    /// Reconciling, Stable.
    #[arg(short, long, value_delimiter = ',', value_name = "STATE,...", value_parser = value::one_of(&STATES))]
    state: Vec<String>,
    /// List only groups of these types: classic, consumer, share, streams.
    #[arg(short = 'T', long = "type", value_delimiter = ',', value_name = "TYPE,...", value_parser = value::one_of(&TYPES))]
    types: Vec<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut groups = groups_with_warning(&mut args.connect.client().await?).await?;
    let is_wanted = |of: &[String], value: &str| {
        of.is_empty() || of.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    groups.retain(|group| {
        is_wanted(&args.state, &group.group_state) && is_wanted(&args.types, &group.group_type)
    });
    groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));

    if args.format == Format::Json {
        let group = |group: &ListedGroup| {
            json!({"group": *group.group_id, "state": *group.group_state, "type": *group.group_type,
                   "protocol_type": *group.protocol_type})
        };
        return print_json(&json!({ "groups": groups.iter().map(group).collect::<Vec<_>>() }));
    }

    let row = |group: &ListedGroup| {
        let or_none = |text: &Text| {
            if text.is_empty() {
                "-".to_owned()
            } else {
                text.to_string()
            }
        };
        [
            group.group_id.to_string(),
            or_none(&group.group_state),
            or_none(&group.group_type),
            or_none(&group.protocol_type),
        ]
    };
    print_table(
        ["GROUP", "STATE", "TYPE", "PROTOCOL-TYPE"],
        &groups.iter().map(row).collect::<Vec<_>>(),
    )
}
