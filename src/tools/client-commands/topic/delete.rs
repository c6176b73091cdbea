//! `ottla topic delete`.

use std::collections::BTreeMap;

use ottla_admin_client::cluster_status::BROKER_RESOURCE;
use ottla_admin_client::impact;
use ottla_admin_client::topic_backup::prepare_deletion;
use ottla_admin_client::topics::{check_keeps_groups, delete_topics_by_id};
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_cli_common::output::print_json;
use ottla_client::Client;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::delete_topics::DeletableTopicResult;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_state::broker_config::DELETE_TOPICS;
use serde_json::json;

use crate::hints::suggest_topics;

/// Delete topics and all their records.
///
/// If storage.keep_deleted keeps a topic's backup, the command first uploads the newest records for
/// up to 10 seconds, and then shows how to bring the topic back.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla topic delete orders\n  ottla topic delete orders payments \
                  --if-exists"
)]
pub struct Args {
    /// The topics.
    #[arg(required = true, value_name = "TOPIC", value_parser = value::topic)]
    topics: Vec<String>,
    /// Do not fail if a topic does not exist.
    #[arg(long)]
    if_exists: bool,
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
    let topics: Vec<&str> = args.topics.iter().map(String::as_str).collect();
    let assess = async |client: &mut Client| impact::of_topic_deletion(client, &topics).await;
    let mut reviewed = args.consent.review(&mut client, assess).await?;
    if args.consent.dry_run {
        topics.iter().copied().try_for_each(check_keeps_groups)?;
        if Box::pin(is_deletion_disabled(&mut client)).await == Some(true) {
            reviewed.impact.refusal = Some(format!("{DELETE_TOPICS} is false"));
        }
        return reviewed.finish_dry_run(args.format, args.if_exists);
    }

    // A script means whichever topic has the name, and its broker's metadata may be behind.
    let ids = match reviewed.was_asked {
        true => reviewed.impact.topic_ids,
        false => BTreeMap::new(),
    };
    let mut notes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for &topic in &topics {
        notes.insert(topic, prepare_deletion(&mut client, topic).await);
    }

    let responses = delete_topics_by_id(&mut client, &topics, &ids).await?;
    for deleted in responses.iter().filter(|it| !it.error_code.is_error()) {
        let name = deleted.name.as_deref().unwrap_or_default();
        for note in notes.get(name).into_iter().flatten() {
            notice!("ottla: {}", shown(note));
        }
    }

    let gone = |code| args.if_exists && code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    if args.format == Format::Json {
        let topic = |topic: &DeletableTopicResult| {
            json!({"topic": topic.name.as_deref(), "deleted": !topic.error_code.is_error(),
                   "error": topic.error_code.is_error().then(|| topic.error_code.name())})
        };
        print_json(&json!({ "topics": responses.iter().map(topic).collect::<Vec<_>>() }))?;
    }
    let outcome = |topic: &DeletableTopicResult| {
        let code = if gone(topic.error_code) {
            ErrorCode::NONE
        } else {
            topic.error_code
        };
        Outcome::new(
            topic.name.as_deref().unwrap_or_default(),
            code,
            topic.error_message.as_deref(),
        )
    };
    let checked = check(
        "deleting topic",
        &responses.iter().map(outcome).collect::<Vec<_>>(),
    );
    if matches!(checked, Err(Failure::Partial { .. })) {
        let missing = responses
            .iter()
            .filter(|it| it.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let missing: Vec<String> = missing
            .filter_map(|it| Some(it.name.as_deref()?.to_owned()))
            .collect();
        suggest_topics(&mut client, &missing).await;
    }
    checked
}

/// Returns `None` if the config cannot be read, which needs a permission that deleting does not.
async fn is_deletion_disabled(client: &mut Client) -> Option<bool> {
    let broker = client.brokers().keys().next().copied()?;
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: broker.to_string().into(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let response = client.call_broker(broker, &request).await.ok()?;
    let configs = &response.results.first()?.configs;
    let config = configs.iter().find(|it| &*it.name == DELETE_TOPICS)?;
    Some(config.value.as_deref()?.eq_ignore_ascii_case("false"))
}
