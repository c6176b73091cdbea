//! `ottla bench groups fill`: commits known offsets in many groups, or checks that they are
//! committed.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::{Connection, Retry};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse};
use serde_json::json;
use tokio::task::JoinSet;

use super::assignment::{GroupAssignment, assign_groups, check_offsets};
use super::member::{self, Member, commit_error, is_retriable};
use crate::setup::{TopicArgs, runtime};

/// The number of in-flight requests per connection.
const IN_FLIGHT: usize = 8;
/// The longest session timeout that Kafka brokers allow.
const SESSION: Duration = Duration::from_secs(1800);

/// Commit offsets for many groups once, or verify them.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    topic: TopicArgs,
    /// The number of groups.
    #[arg(long, default_value_t = 10_000, value_parser = value::number(1, 1_000_000_u32))]
    groups: u32,
    /// The prefix of the group names.
    #[arg(long, default_value = "fill", value_parser = value::group)]
    prefix: String,
    /// The number of offsets per group, one per partition.
    #[arg(long, default_value_t = 100, value_parser = value::number(1, 10_000_u32))]
    offsets: u32,
    /// Join each group with one member.
    #[arg(long)]
    members: bool,
    /// Verify the committed offsets instead of committing.
    #[arg(long)]
    check: bool,
    /// The number of connections.
    #[arg(long, default_value_t = 8, value_parser = value::number(1, 1000_u32))]
    connections: u32,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Clone)]
struct Settings {
    topic: member::Topic,
    offsets: u32,
    members: bool,
    check: bool,
    patience: Duration,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    check_offsets(args.offsets, &args.topic)?;
    if !args.topic.confirm(&args.connect)? {
        return Ok(());
    }
    let began = runtime()?.block_on(async {
        let mut client = args.connect.client().await?;
        let settings = Settings {
            topic: member::Topic::of(&args.topic.ready(&mut client).await?),
            offsets: args.offsets,
            members: args.members,
            check: args.check,
            patience: args.connect.timeout,
        };
        let shares =
            assign_groups(&mut client, &args.prefix, args.groups, args.connections).await?;

        let began = Instant::now();
        let mut tasks = JoinSet::new();
        for share in shares {
            tasks.spawn(drive(share, settings.clone()));
        }
        while let Some(ended) = tasks.join_next().await {
            ended
                .map_err(|error| Failure::Usage(format!("a connection's task ended: {error}")))??;
        }
        Ok::<_, Failure>(began)
    })?;

    let (seconds, offsets) = (
        began.elapsed().as_secs_f64(),
        u64::from(args.groups) * u64::from(args.offsets),
    );
    if args.format == Format::Json {
        return print_json(
            &json!({"groups": args.groups, "offsets": offsets, "seconds": seconds, "checked": args.check}),
        );
    }
    let verb = if args.check { "checked" } else { "committed" };
    print_text(&format!(
        "{verb} {offsets} offsets of {} groups in {seconds:.2} s\n",
        args.groups
    ))
}

fn offset(group: u32, partition: u32) -> i64 {
    i64::from(group) * 100_000 + i64::from(partition)
}

async fn drive(share: GroupAssignment, settings: Settings) -> Result<(), Failure> {
    let mut connection = Connection::open(&share.broker, settings.patience).await?;
    if settings.check {
        check(&mut connection, &share, &settings).await
    } else {
        fill(&mut connection, &share, &settings).await
    }
}

async fn fill(
    connection: &mut Connection,
    share: &GroupAssignment,
    settings: &Settings,
) -> Result<(), Failure> {
    let (mut under_way, mut again) = (VecDeque::new(), Vec::new());
    for (number, group) in &share.groups {
        let mut member = Member::new(group, &settings.topic, SESSION);
        if settings.members {
            drain_responses(connection, &mut under_way, &mut again, 1, settings).await?;
            member.join_and_sync(connection, settings.patience).await?;
        }
        connection.send(&commit(&member, *number, settings)).await?;
        under_way.push_back((*number, member));
        drain_responses(connection, &mut under_way, &mut again, IN_FLIGHT, settings).await?;
    }
    drain_responses(connection, &mut under_way, &mut again, 1, settings).await?;

    // Retry the commits whose coordinator was not ready yet.
    for (number, member) in again {
        let mut retry = Retry::new(settings.patience, |code: &ErrorCode| is_retriable(*code));
        loop {
            let response = connection
                .call(&commit(&member, number, settings), settings.patience)
                .await?;
            match commit_error(&response) {
                ErrorCode::NONE => break,
                code => retry
                    .pause(code)
                    .await
                    .map_err(|code| member.refused("OffsetCommit", code))?,
            }
        }
    }
    Ok(())
}

fn commit(member: &Member, number: u32, settings: &Settings) -> OffsetCommitRequest {
    member.commit((0..settings.offsets).map(|partition| offset(number, partition)))
}

/// Receives responses until the number of in-flight requests is below `fewer`. Commits with a
/// retriable error are added to `again`.
async fn drain_responses(
    connection: &mut Connection,
    under_way: &mut VecDeque<(u32, Member)>,
    again: &mut Vec<(u32, Member)>,
    fewer: usize,
    settings: &Settings,
) -> Result<(), Failure> {
    while under_way.len() >= fewer
        && let Some((number, member)) = under_way.pop_front()
    {
        match commit_error(
            &connection
                .receive::<OffsetCommitRequest>(settings.patience)
                .await?,
        ) {
            ErrorCode::NONE => {}
            code if is_retriable(code) => again.push((number, member)),
            code => return Err(member.refused("OffsetCommit", code).into()),
        }
    }
    Ok(())
}

async fn check(
    connection: &mut Connection,
    share: &GroupAssignment,
    settings: &Settings,
) -> Result<(), Failure> {
    for (number, group) in &share.groups {
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: group.as_str().into(),
                topics: None,
                ..Default::default()
            }],
            ..OffsetFetchRequest::default()
        };
        let response: OffsetFetchResponse = connection.call(&request, settings.patience).await?;
        let mut found = std::collections::BTreeMap::new();
        for topic in response.groups.iter().flat_map(|group| &group.topics) {
            found.extend(
                topic
                    .partitions
                    .iter()
                    .map(|it| (it.partition_index, it.committed_offset)),
            );
        }

        let index = |partition: u32| i32::try_from(partition).unwrap_or(i32::MAX);
        let wanted =
            (0..settings.offsets).map(|partition| (index(partition), offset(*number, partition)));
        if !wanted.eq(found) {
            let problem = "the committed offsets differ from the expected offsets".to_owned();
            return Err(Failure::Data {
                what: format!("group {group}"),
                problem,
            });
        }
    }
    Ok(())
}
