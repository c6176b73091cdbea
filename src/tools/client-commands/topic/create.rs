//! `ottla topic create`.

use ottla_cli_common::connect::{Connect, Failure, Format, config, unconverted_config};
use ottla_cli_common::notice;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_cli_common::output::{print_json, print_table};
use ottla_notation::config_value::parse_value;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult,
};
use serde_json::json;

/// The warning for a replication factor of two, which tolerates no failure because a partition
/// needs a majority of its replicas.
const TWO_REPLICAS: &str = "with two replicas, writes are rejected while either broker is \
                            offline; --replication-factor 3 tolerates one failure (see also \
                            topics.round_up_replication_factor)";

/// Create topics.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla topic create orders\n  ottla topic create orders payments \
                  --partitions 12 --config retention.ms=7d --config cleanup.policy=delete\n  \
                  ottla topic create orders --if-not-exists --format json"
)]
pub struct Args {
    /// The topic names: up to 249 letters, digits, '.', '_' and '-'.
    #[arg(required = true, value_name = "TOPIC", value_parser = value::topic)]
    topics: Vec<String>,
    /// The number of partitions per topic (default: the broker's setting).
    #[arg(short, long, default_value_t = -1, value_parser = value::number(-1, i32::MAX), hide_default_value = true)]
    partitions: i32,
    /// The number of replicas per partition (default: the broker's setting).
    #[arg(short, long, default_value_t = -1, value_parser = value::number(-1, i16::MAX), hide_default_value = true, alias = "replicas")]
    replication_factor: i16,
    /// A topic config to set; may be repeated. Times and sizes may have a unit, like 7d or 1GiB.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = topic_config)]
    config: Vec<(String, String)>,
    /// How long to keep records, like 7d. Short for --config retention.ms=DURATION.
    #[arg(long, value_name = "DURATION", value_parser = retention)]
    retention: Option<(String, String)>,
    /// Do not fail if a topic already exists.
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating anything.
    #[arg(long)]
    dry_run: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// Keeps an invalid value, so that the broker rejects it and each topic has a result.
fn topic_config(text: &str) -> Result<(String, String), String> {
    config(text).or_else(|_| unconverted_config(text))
}

fn retention(text: &str) -> Result<(String, String), String> {
    let duration = ottla_config::lenient::unquoted(text);
    config(&format!("retention.ms={duration}"))
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    // The broker's error does not explain units.
    for (name, value) in &args.config {
        if let Err(why) = parse_value(name, value) {
            notice!("ottla: {}", value::shown(&why));
        }
    }
    let mut client = args.connect.client().await?;
    let config = |(name, value): &(String, String)| CreatableTopicConfig {
        name: name.as_str().into(),
        value: Some(value.as_str().into()),
    };
    let topic = |name: &String| CreatableTopic {
        name: name.as_str().into(),
        num_partitions: args.partitions,
        replication_factor: args.replication_factor,
        assignments: Vec::new(),
        configs: args
            .config
            .iter()
            .chain(&args.retention)
            .map(config)
            .collect(),
    };
    let request = CreateTopicsRequest {
        topics: args.topics.iter().map(topic).collect(),
        timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
        validate_only: args.dry_run,
    };
    let response = client.call_within_quota(&request).await?;

    let has_two = |topic: &&CreatableTopicResult| {
        !topic.error_code.is_error() && topic.replication_factor == 2
    };
    for topic in response.topics.iter().filter(has_two) {
        notice!("ottla: topic {}: {TWO_REPLICAS}", topic.name);
    }
    let exists = |code| args.if_not_exists && code == ErrorCode::TOPIC_ALREADY_EXISTS;
    let created: Vec<_> = response
        .topics
        .iter()
        .filter(|topic| !topic.error_code.is_error())
        .collect();
    if args.format == Format::Json {
        let topics = response.topics.iter().map(|topic| {
            json!({"topic": *topic.name, "id": topic.topic_id.to_string(), "partitions": topic.num_partitions,
                   "replication_factor": topic.replication_factor, "created": !topic.error_code.is_error() && !args.dry_run,
                   "warning": has_two(&topic).then_some(TWO_REPLICAS),
                   "error": topic.error_code.is_error().then(|| topic.error_code.name())})
        });
        print_json(&json!({ "topics": topics.collect::<Vec<_>>() }))?;
    } else if !created.is_empty() {
        let number = |n: i32| if n < 0 { "-".to_owned() } else { n.to_string() };
        let rows: Vec<_> = created
            .iter()
            .map(|t| {
                [
                    t.name.to_string(),
                    number(t.num_partitions),
                    number(t.replication_factor.into()),
                ]
            })
            .collect();
        print_table(["TOPIC", "PARTITIONS", "REPLICAS"], &rows)?;
    }

    let outcome = |topic: &CreatableTopicResult| {
        let code = if exists(topic.error_code) {
            ErrorCode::NONE
        } else {
            topic.error_code
        };
        Outcome::new(&topic.name, code, topic.error_message.as_deref())
    };
    check(
        "creating topic",
        &response.topics.iter().map(outcome).collect::<Vec<_>>(),
    )
}
