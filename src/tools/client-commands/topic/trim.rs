//! `ottla topic trim`.

use std::collections::BTreeMap;

use ottla_admin_client::impact;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_cli_common::output::{print_json, print_table};
use ottla_client::{Client, group_by_leader};
use ottla_notation::position::Position;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DeleteRecordsRequest;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use serde_json::json;

/// Delete the records of a topic before an offset.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Positions:\n  1000                    that offset\n  end                     \
                  all records\n  @1700000000000          the first record at or after that time \
                  (milliseconds)\n  '2026-01-31 14:00'      the same, in UTC unless it ends with an \
                  offset like +01:00\n  -7d                     all but the last 7 days\n  -100                    all but the last 100\n\nExamples:\n  \
                  ottla topic trim orders --before 1000 --partitions 0\n  ottla topic trim orders \
                  --before end"
)]
pub struct Args {
    /// The topic.
    #[arg(value_parser = value::topic)]
    topic: String,
    /// Delete all records before this position.
    #[arg(
        long,
        visible_alias = "offset",
        value_name = "POSITION",
        allow_hyphen_values = true
    )]
    before: Position,
    /// Trim only these partitions (default: all partitions).
    #[arg(short, long, value_delimiter = ',', value_name = "N,...", value_parser = value::number(0, i32::MAX))]
    partitions: Vec<i32>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    impact::check_trim_position(args.before)?;
    let mut client = args.consent.connect(&args.connect).await?;
    let needed = Some(&args.partitions[..]).filter(|it| !it.is_empty());
    let topic = client
        .topic_with_leaders(&args.topic, false, needed)
        .await?;
    let partitions = match args.partitions.is_empty() {
        true => topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index)
            .collect(),
        false => args.partitions.clone(),
    };
    // Rejects partitions that do not exist.
    group_by_leader(&topic, &partitions)?;
    let offsets = args
        .before
        .resolve(&mut client, &topic, &partitions)
        .await?;

    let assess = async |client: &mut Client| {
        impact::of_trim(client, &args.topic, args.before, &offsets).await
    };
    let reviewed = args.consent.review(&mut client, assess).await?;
    if args.consent.dry_run {
        return reviewed.finish_dry_run(args.format, false);
    }

    // The leaders may have changed in the meantime.
    let topic = client
        .topic_with_leaders(&args.topic, false, needed)
        .await?;
    let mut results: BTreeMap<i32, (ErrorCode, i64)> = BTreeMap::new();
    for (leader, partitions) in group_by_leader(&topic, &partitions)? {
        let wanted = |index: i32| DeleteRecordsPartition {
            partition_index: index,
            offset: offsets[&index],
        };
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: args.topic.as_str().into(),
                partitions: partitions.into_iter().map(wanted).collect(),
            }],
            timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
        };
        let response = client.call_broker(leader, &request).await?;
        let found = response.topics.iter().flat_map(|topic| &topic.partitions);
        results.extend(found.map(|p| (p.partition_index, (p.error_code, p.low_watermark))));
    }

    if args.format == Format::Json {
        let partition = |(index, (code, start)): (&i32, &(ErrorCode, i64))| json!({"partition": index, "log_start_offset": start, "error": code.is_error().then(|| code.name())});
        print_json(
            &json!({"topic": args.topic, "partitions": results.iter().map(partition).collect::<Vec<_>>()}),
        )?;
    } else {
        let done = results.iter().filter(|(_, (code, _))| !code.is_error());
        let rows: Vec<_> = done
            .map(|(index, (_, start))| [index.to_string(), start.to_string()])
            .collect();
        if !rows.is_empty() {
            print_table(["PARTITION", "LOG-START"], &rows)?;
        }
    }

    let outcome = |(index, (code, _)): (&i32, &(ErrorCode, i64))| {
        Outcome::new(&format!("{} partition {index}", args.topic), *code, None)
    };
    check(
        "trimming topic",
        &results.iter().map(outcome).collect::<Vec<_>>(),
    )
}
