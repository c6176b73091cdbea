//! `ottla queue create`.

use ottla_admin_client::AdminError;
use ottla_admin_client::configs::config_change;
use ottla_admin_client::impact;
use ottla_admin_client::queues::create::{CreatedQueue, NewQueue, create_queue, validate_queue};
use ottla_admin_client::queues::risks::{Risk, find_risks};
use ottla_admin_client::queues::{BACKOFF, describe_queue, quoted};
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Connect, Failure, Format, config};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::Client;
use ottla_notation::value;
use ottla_state::group_config::DEAD_LETTER_TOPIC;
use ottla_state::group_config::JMS_CONFIGS;
use ottla_state::topic_config::Values;
use serde_json::{Map, json};

use super::start::reset_command;

/// Create a queue: a share group, its topic and its dead-letter topic.
///
/// A new queue starts at the earliest record, retries failed jobs with a back-off, and then keeps
/// them as dead letters. Retention of a new topic waits for the queue. The command prints the
/// configs that it sets, and warns about any that can lose jobs.
///
/// The command is safe to repeat: it applies the specified group configs, adds no defaults to an
/// existing queue, and changes neither existing topics nor the queue's position.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla queue create jobs\n  ottla queue \
                  create shipping --topic orders --max-deliveries 3 --config \
                  share.retry.backoff.ms=10s")]
pub struct Args {
    /// The name of the queue, which workers use as their share group.
    #[arg(value_name = "NAME", value_parser = value::group)]
    group: String,
    /// The topic to read, which is created if necessary (default: the name of the queue).
    #[arg(short, long, value_parser = value::topic)]
    topic: Option<String>,
    /// The topic for rejected, exhausted and expired records, which is created if necessary
    /// (default for a new queue: NAME.dead).
    #[arg(long, value_name = "TOPIC", value_parser = value::topic)]
    dead_letter: Option<String>,
    /// Discard rejected, exhausted and expired records.
    #[arg(long, conflicts_with = "dead_letter")]
    no_dead_letter: bool,
    /// Retry failed records at once (default for a new queue: after 1s, doubling each time).
    #[arg(long)]
    no_backoff: bool,
    /// Do not make retention wait for a new queue's unfinished records.
    #[arg(long)]
    no_retention_hold: bool,
    /// The maximum number of deliveries of a record (share.delivery.count.limit).
    #[arg(long, value_name = "COUNT", value_parser = value::number(1, i16::MAX))]
    max_deliveries: Option<i16>,
    /// Use the settings of a queue that the AMQP port creates: one partition, ten deliveries,
    /// order by key, schedules, and read_committed.
    #[arg(long)]
    jms: bool,
    /// The number of partitions if the topic is created (default: the broker's setting).
    #[arg(short, long, value_parser = value::number(1, i32::MAX))]
    partitions: Option<i32>,
    /// Another group config to set, which overrides its default; may be repeated.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = config)]
    config: Vec<(String, String)>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    consent: Consent,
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
    fn group_configs(&self) -> Values {
        let flags = [
            (DEAD_LETTER_TOPIC, self.dead_letter.clone()),
            (DEAD_LETTER_TOPIC, self.no_dead_letter.then(String::new)),
            (BACKOFF, self.no_backoff.then(|| "0".to_owned())),
            (
                "share.delivery.count.limit",
                self.max_deliveries.map(|it| it.to_string()),
            ),
        ];
        let jms = JMS_CONFIGS
            .into_iter()
            .chain([("share.delivery.count.limit", "10")])
            .filter(|_| self.jms);
        let mut configs: Values = jms.map(|it| (it.0.to_owned(), it.1.to_owned())).collect();
        configs.extend(self.config.clone());
        for (name, value) in flags {
            configs.extend(value.map(|value| (name.to_owned(), value)));
        }
        configs
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let new = NewQueue {
        group: args.group.clone(),
        topic: args.source_topic()?,
        partitions: args.partitions.or(args.jms.then_some(1)),
        configs: args.group_configs(),
        holds_retention: !args.no_retention_hold,
    };
    let configs = new.configs.iter();
    let mut changes: Vec<_> = configs
        .map(|(name, value)| config_change(name, Some(value)))
        .collect();
    let mut client = match changes.is_empty() {
        true => args.connect.client().await?,
        false => args.consent.connect(&args.connect).await?,
    };
    // Only an existing queue has anything to lose.
    if !changes.is_empty()
        && let Err(AdminError::NoGroup(_)) = describe_queue(&mut client, &new.group).await
    {
        changes.clear();
    }
    let assess = async |client: &mut Client| {
        impact::of_group_config_change(client, &new.group, &changes).await
    };
    let reviewed = args.consent.review(&mut client, assess).await?;
    if args.consent.dry_run {
        Box::pin(validate_queue(&mut client, &new)).await?;
        return reviewed.finish_dry_run(args.format, false);
    }

    let created = Box::pin(create_queue(&mut client, &new)).await?;
    let risks = find_risks(&mut client, &new.group, &[&*new.topic].into())
        .await
        .found;

    for warning in created
        .warnings
        .iter()
        .cloned()
        .chain(risks.iter().map(Risk::to_string))
    {
        notice!("ottla: warning: {}", shown(&warning));
    }
    if args.format != Format::Json {
        return print_text(&report(&new, &created));
    }
    let names: Vec<_> = created.topics.iter().map(|(name, _)| name).collect();
    let mut topic_configs = Map::new();
    for (name, configs) in &created.topics {
        topic_configs.insert(name.clone(), configs.iter().cloned().collect());
    }
    print_json(&json!({
        "group": new.group, "topic": new.topic, "created": !created.existed,
        "created_topics": names, "topic_configs": topic_configs, "configs": created.configs,
        "warnings": created.warnings, "risks": risks.iter().map(Risk::json).collect::<Vec<_>>(),
    }))
}

fn report(new: &NewQueue, created: &CreatedQueue) -> String {
    let (name, topic) = (value::shown(&new.group), &new.topic);
    let mut lines = Vec::new();
    for (topic, configs) in &created.topics {
        lines.push(format!("Created topic {topic}."));
        lines.extend(
            configs
                .iter()
                .map(|(name, value)| format!("  {name}={value}")),
        );
    }
    lines.push(match created.existed {
        false => format!("Created queue {name} on topic {topic}."),
        true => format!(
            "Queue {name} already reads topic {topic} and keeps its position. To deliver all \
             records again, run `{}`.",
            reset_command(&new.group, topic)
        ),
    });
    for (name, value) in &created.configs {
        lines.push(format!("  {name}={value}"));
    }
    lines.push(format!(
        "\nAdd a job and start a worker:\n  echo hello | ottla produce {topic}\n  ottla queue \
         work {} --topic {topic} -- cat\n",
        quoted(&new.group)
    ));
    lines.join("\n")
}
