//! `ottla queue create`.

use std::collections::BTreeMap;
use std::slice;

use ottla_admin::offset_reset::{Target, target_offsets};
use ottla_admin::queues::{
    alter_group_configs, describe_queue, reset_queue, validate_group_configs,
};
use ottla_admin::topics::{create_topic_if_missing, latest_topic_configs};
use ottla_client::Client;
use ottla_command::connect::{Connect, Failure, Format, config, print_json, print_text};
use ottla_command::position::Position;
use ottla_command::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs::AlterableConfig;
use ottla_state::group_config::DEAD_LETTER_TOPIC;
use serde_json::json;

use super::dead_letters;
use super::start::{OFFSET_RESET, reset_command};
use crate::topic::alter::SET;

/// Create a queue: a share group, its topic and its dead-letter topic.
///
/// The queue also delivers the records that were produced before its first worker started. The
/// command is safe to repeat: it applies the specified group configs, and changes neither existing
/// topics nor the position of a group that already reads the topic.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla queue create jobs --dead-letter jobs-dlq\n  ottla queue \
                  create shipping --topic orders --max-deliveries 3 --config \
                  share.retry.backoff.ms=1s"
)]
pub struct Args {
    /// The name of the queue, which workers use as their share group.
    #[arg(value_name = "NAME", value_parser = value::group)]
    group: String,
    /// The topic to read, which is created if necessary (default: the name of the queue).
    #[arg(short, long, value_parser = value::topic)]
    topic: Option<String>,
    /// The topic for rejected, exhausted and expired records, which is created if necessary.
    /// Without one, such records are skipped.
    #[arg(long, value_name = "TOPIC", value_parser = value::topic)]
    dead_letter: Option<String>,
    /// The maximum number of deliveries of a record (share.delivery.count.limit).
    #[arg(long, value_name = "COUNT", value_parser = value::number(1, i16::MAX))]
    max_deliveries: Option<i16>,
    /// The number of partitions if the topic is created (default: the broker's setting).
    #[arg(short, long, value_parser = value::number(1, i32::MAX))]
    partitions: Option<i32>,
    /// Another group config to set; may be repeated.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = config)]
    config: Vec<(String, String)>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

impl Args {
    fn source_topic(&self) -> Result<String, Failure> {
        let named_like_queue = || {
            value::topic(&self.group).map_err(|_| {
                let why = "the queue's name is not a valid topic name; specify a --topic";
                Failure::Usage(why.to_owned())
            })
        };
        self.topic.clone().map_or_else(named_like_queue, Ok)
    }

    /// Returns the group configs to set. The dedicated flags take precedence over `--config`.
    fn group_configs(&self) -> BTreeMap<&str, String> {
        let mut configs = BTreeMap::from([(OFFSET_RESET, "earliest".to_owned())]);
        for (name, value) in &self.config {
            configs.insert(name, value.clone());
        }
        if let Some(topic) = &self.dead_letter {
            configs.insert(DEAD_LETTER_TOPIC, topic.clone());
        }
        if let Some(limit) = self.max_deliveries {
            configs.insert("share.delivery.count.limit", limit.to_string());
        }
        configs
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let (group, topic, configs) = (&args.group, args.source_topic()?, args.group_configs());
    let dead_letter = configs.get(DEAD_LETTER_TOPIC).filter(|it| !it.is_empty());
    if dead_letter == Some(&topic) {
        return Err(Failure::Usage(format!(
            "the dead-letter topic must differ from the queue's topic {topic}"
        )));
    }
    let change = |(name, value): (&&str, &String)| AlterableConfig {
        name: (*name).into(),
        config_operation: SET,
        value: Some(value.as_str().into()),
    };
    let changes: Vec<_> = configs.iter().map(change).collect();

    let mut client = args.connect.client().await?;
    // A mistyped config must not leave topics behind.
    validate_group_configs(&mut client, group, changes.clone()).await?;
    let created = create_topics(&mut client, &topic, args.partitions, dead_letter).await?;
    alter_group_configs(&mut client, group, changes).await?;

    let existed = match describe_queue(&mut client, group).await {
        Err(Failure::NoGroup(_)) => false,
        queue => queue?.partitions.iter().any(|it| *it.topic == *topic),
    };
    if !existed && configs[OFFSET_RESET] == "earliest" {
        start_at_earliest(&mut client, group, &topic).await?;
    }

    if args.format == Format::Json {
        return print_json(&json!({"group": group, "topic": topic, "created": !existed,
                                  "created_topics": created}));
    }
    let name = value::shown(group);
    let mut lines: Vec<_> = created
        .iter()
        .map(|it| format!("Created topic {it}."))
        .collect();
    lines.push(match existed {
        false => format!("Created queue {name} on topic {topic}."),
        true => format!(
            "Queue {name} already reads topic {topic} and keeps its position. To deliver all \
             records again, run `{}`.",
            reset_command(group, &topic)
        ),
    });
    lines.push(format!(
        "\nAdd a job and start a worker:\n  echo hello | ottla produce {topic}\n  ottla queue \
         work {} --topic {topic} -- cat\n",
        value::shell_quote(&name)
    ));
    print_text(&lines.join("\n"))
}

/// Creates the topics that are missing, and returns their names.
async fn create_topics(
    client: &mut Client,
    topic: &str,
    partitions: Option<i32>,
    dead_letter: Option<&String>,
) -> Result<Vec<String>, Failure> {
    let source = latest_topic_configs(client, topic).await?;
    let mut missing = Vec::new();
    if source.is_none() {
        missing.push((topic, partitions, &[][..]));
    }
    if let Some(name) = dead_letter {
        match latest_topic_configs(client, name).await? {
            None => missing.push((name, None, &dead_letters::CONFIGS[..])),
            // The topic may hold other data, so changing its configs is left to the user.
            Some(configs) => {
                let sources = [source.unwrap_or_default()];
                if let Some(problem) = dead_letters::problem(name, &configs, &sources) {
                    return Err(Failure::Rejected(problem));
                }
            }
        }
    }

    let mut created = Vec::new();
    for (name, partitions, configs) in missing {
        if create_topic_if_missing(client, name, partitions, configs).await? {
            created.push(name.to_owned());
        }
    }
    Ok(created)
}

/// Sets the group's start offsets, so that the queue and its backlog are visible before a worker
/// joins.
async fn start_at_earliest(
    client: &mut Client,
    group: &str,
    topic: &String,
) -> Result<(), Failure> {
    let (topics, start) = (slice::from_ref(topic), Target::To(Position::Start));
    let reset = async {
        let offsets = target_offsets(client, topics, start, &BTreeMap::new()).await?;
        Ok::<_, Failure>(reset_queue(client, group, &offsets).await?)
    };
    // The group has workers on other topics, or a broker does not know the new topic yet. The
    // group's config selects the same offsets later.
    let harmless = [
        ErrorCode::NON_EMPTY_GROUP,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ];
    match reset.await {
        Err(Failure::Client(error)) if error.code().is_some_and(|it| harmless.contains(&it)) => {
            Ok(())
        }
        outcome => outcome,
    }
}
