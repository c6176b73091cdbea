//! `ottla group delete-offsets`.

use ottla_admin_client::group_description::{Assignment, Member};
use ottla_admin_client::group_offsets::committed;
use ottla_admin_client::impact;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_cli_common::output::print_json;
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OffsetDeleteRequest;
use ottla_protocol::messages::offset_delete::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponsePartition,
};
use serde_json::json;

use super::lookup::find_group;

/// Delete a group's committed offsets for topics that it no longer consumes.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla group delete-offsets billing --topics orders")]
pub struct Args {
    /// The group.
    #[arg(value_parser = value::group)]
    group: String,
    /// The topics.
    #[arg(
        short,
        long = "topics",
        visible_alias = "topic",
        required = true,
        value_delimiter = ',',
        value_name = "TOPIC,...",
        value_parser = value::topic
    )]
    topics: Vec<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.consent.connect(&args.connect).await?;
    let mut offsets = committed(&mut client, &args.group).await?;
    offsets.retain(|(topic, _), _| args.topics.contains(topic));
    for name in &args.topics {
        if !offsets.keys().any(|(topic, _)| topic == name) {
            notice!("ottla: warning: the group has no offsets that you can see in topic {name}");
        }
    }
    let assess =
        async |client: &mut Client| impact::of_offset_deletion(client, &args.group, &offsets).await;
    let mut reviewed = args.consent.review(&mut client, assess).await?;
    if args.consent.dry_run {
        let reads_them = |member: &Member| match &member.share {
            Assignment::Partitions(assigned) => assigned
                .iter()
                .any(|(topic, _)| args.topics.contains(topic)),
            Assignment::Other(_) => false,
        };
        let group = find_group(&mut client, &args.group).await?;
        if group.members.iter().any(reads_them) {
            reviewed.impact.refusal = Some("the group's members still read the topic".to_owned());
        }
        return reviewed.finish_dry_run(args.format, false);
    }

    let topic = |name: &String| {
        let of_topic = offsets.keys().filter(|(topic, _)| topic == name);
        let partitions = of_topic.map(|(_, partition)| OffsetDeleteRequestPartition {
            partition_index: *partition,
        });
        OffsetDeleteRequestTopic {
            name: name.as_str().into(),
            partitions: partitions.collect(),
        }
    };
    let topics = args.topics.iter().map(topic).collect();

    let mut coordinator = client.coordinator(&args.group).await?;
    let request = OffsetDeleteRequest {
        group_id: args.group.as_str().into(),
        topics,
    };
    let response = client
        .call_coordinator(&args.group, &mut coordinator, &request, |it| {
            Some(it.error_code)
        })
        .await?;
    match response.error_code {
        ErrorCode::GROUP_ID_NOT_FOUND => return Err(Failure::NoGroup(args.group.clone())),
        code if code.is_error() => {
            let what = format!("deleting offsets of group {}", args.group);
            return Err(ClientError::Refused {
                what,
                code,
                message: None,
            }
            .into());
        }
        _ => {}
    }

    let answers = response
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |it| (&*topic.name, it)));
    let answers: Vec<(&str, &OffsetDeleteResponsePartition)> = answers.collect();
    if args.format == Format::Json {
        let value = |(topic, it): &(&str, &OffsetDeleteResponsePartition)| {
            let error = it.error_code.is_error().then(|| it.error_code.name());
            json!({"topic": topic, "partition": it.partition_index, "deleted": error.is_none(), "error": error})
        };
        print_json(
            &json!({"group": args.group, "offsets": answers.iter().map(value).collect::<Vec<_>>()}),
        )?;
    }
    let outcome = |(topic, it): &(&str, &OffsetDeleteResponsePartition)| {
        Outcome::new(
            &format!("{topic} partition {}", it.partition_index),
            it.error_code,
            None,
        )
    };
    check(
        "deleting the offset of",
        &answers.iter().map(outcome).collect::<Vec<_>>(),
    )
}
