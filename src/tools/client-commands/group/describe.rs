//! `ottla group describe`.

use std::collections::BTreeMap;

use ottla_admin_client::group_description::Group;
use ottla_admin_client::group_offsets::{COLUMNS, Partition, PartitionProgress, fetch_progress};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_notation::value;
use ottla_protocol::consumer_protocol::CONSUMER;
use serde_json::{Value, json};

use super::lag::warn_of_offset_beyond_end;
use super::lookup::find_group;
use super::members;

type GroupProgress = BTreeMap<Partition, PartitionProgress>;

/// Show the type, state, members, offsets and lag of groups.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla group describe billing\n  ottla group describe billing audit \
                  --format json"
)]
pub struct Args {
    /// The groups.
    #[arg(required = true, value_name = "GROUP", value_parser = value::group)]
    groups: Vec<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut values = Vec::new();
    for (at, name) in args.groups.iter().enumerate() {
        let group = find_group(&mut client, name).await?;
        let standings = fetch_progress(&mut client, name, &group).await?;
        warn_of_offset_beyond_end(name, &standings);
        if args.format == Format::Json {
            values.push(json(name, &group, &standings));
            continue;
        }
        if at > 0 {
            print_text("\n")?;
        }
        print(name, &group, &standings)?;
    }
    if args.format == Format::Json {
        print_json(&json!({ "groups": values }))
    } else {
        Ok(())
    }
}

fn lag(standings: &GroupProgress) -> i64 {
    standings
        .values()
        .filter_map(|standing| standing.lag())
        .sum()
}

/// Returns a group as JSON. Classic and consumer groups have the same keys; a key that does not
/// apply to the group's type is null.
pub fn json(name: &str, group: &Group, standings: &GroupProgress) -> Value {
    let offsets = standings
        .iter()
        .map(|(partition, standing)| standing.json(partition));
    json!({"group": name, "state": group.state, "type": group.kind.name(), "protocol_type": group.protocol_type,
           "protocol": group.protocol, "assignor": group.assignor(), "coordinator": group.coordinator,
           "epoch": group.epochs.map(|(epoch, _)| epoch), "assignment_epoch": group.epochs.map(|(_, assigned)| assigned),
           "lag": lag(standings), "members": group.members.iter().map(members::json).collect::<Vec<_>>(),
           "missing_topics": group.missing_topics, "offsets": offsets.collect::<Vec<_>>()})
}

fn print(name: &str, group: &Group, standings: &GroupProgress) -> Result<(), Failure> {
    let or_none = |text: &str| {
        if text.is_empty() {
            "-".to_owned()
        } else {
            text.to_owned()
        }
    };
    let mut lines = vec![
        ("Group", name.to_owned()),
        ("Type", group.kind.name().to_owned()),
        ("State", or_none(&group.state)),
    ];
    lines.push(match group.assignor() {
        None if group.protocol_type != CONSUMER && !group.protocol_type.is_empty() => (
            "Protocol",
            format!("{} of {}", or_none(&group.protocol), group.protocol_type),
        ),
        assignor => ("Assignor", or_none(assignor.unwrap_or_default())),
    });
    lines.extend(
        group
            .epochs
            .map(|(epoch, assigned)| match epoch == assigned {
                true => ("Epoch", epoch.to_string()),
                false => ("Epoch", format!("{epoch} (assignment: {assigned})")),
            }),
    );
    if !group.missing_topics.is_empty() {
        lines.push(("Missing", group.missing_topics.join(", ")));
    }
    lines.push(("Coordinator", group.coordinator.to_string()));
    lines.push(("Members", group.members.len().to_string()));
    lines.push(("Lag", lag(standings).to_string()));

    print_text(
        &lines
            .iter()
            .map(|(key, value)| format!("{key:<11}  {}\n", ottla_notation::value::shown(value)))
            .collect::<String>(),
    )?;
    if !group.members.is_empty() {
        print_text("\n")?;
        members::print(&group.members)?;
    }
    if !standings.is_empty() {
        print_text("\n")?;
        let rows: Vec<_> = standings
            .iter()
            .map(|(partition, standing)| standing.row(partition))
            .collect();
        print_table(COLUMNS, &rows)?;
    }
    Ok(())
}
