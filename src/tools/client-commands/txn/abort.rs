//! `ottla txn abort`.

use std::collections::BTreeSet;

use ottla_admin_client::hanging;
use ottla_admin_client::hanging::{HangingTransaction, Scope};
use ottla_admin_client::impact::counted;
use ottla_admin_client::transactions::{check, with_retries};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::{Client, ClientError, TransactionCoordinator, group_by_leader};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::WriteTxnMarkersRequest;
use ottla_protocol::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use serde_json::json;

/// Abort an ongoing transaction, or the hanging transactions of a topic.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla txn abort billing-1\n  ottla txn abort --hanging orders\n  \
                  ottla txn abort --hanging orders --partition 3 --producer-id 4711\n\nAborting \
                  by transactional id fences the producer, which must be restarted if it is still \
                  running. An id without an ongoing\ntransaction is not changed. --hanging aborts \
                  only the transactions that `ottla txn list --hanging` shows, and fences no \
                  producer."
)]
pub struct Args {
    /// The transactional id.
    #[arg(value_parser = value::transactional_id, required_unless_present = "hanging")]
    id: Option<String>,
    /// Abort the hanging transactions of this topic.
    #[arg(long, value_name = "TOPIC", value_parser = value::topic, conflicts_with = "id")]
    hanging: Option<String>,
    /// Abort only the hanging transactions in this partition.
    #[arg(short, long, value_parser = value::number(0, i32::MAX), conflicts_with = "id")]
    partition: Option<i32>,
    /// Abort only the hanging transactions of this producer.
    #[arg(long, value_parser = value::number(0, i64::MAX), conflicts_with = "id")]
    producer_id: Option<i64>,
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
    match (&args.id, &args.hanging) {
        (Some(id), _) => abort_ongoing(&mut client, id, args).await,
        (None, Some(topic)) => abort_hanging(&mut client, topic, args).await,
        (None, None) => Err(Failure::Usage(
            "specify a transactional id or --hanging TOPIC".to_owned(),
        )),
    }
}

async fn abort_ongoing(client: &mut Client, id: &str, args: &Args) -> Result<(), Failure> {
    let mut coordinator = TransactionCoordinator::of(id);
    let told = coordinator.describe(client).await?;
    let state = told.transaction_state.as_str();
    if state == "PrepareCommit" {
        let (what, message) = (
            format!("aborting {id}"),
            Some("the transaction is already committed".to_owned()),
        );
        return Err(ClientError::Refused {
            what,
            code: ErrorCode::INVALID_TXN_STATE,
            message,
        }
        .into());
    }

    let fences = state == "Ongoing";
    let effect = fences.then(|| {
        let partitions = told.topics.iter().map(|it| it.partitions.len()).sum();
        let partitions = counted(partitions, "partition");
        format!("fence the producer of {id}, and abort its uncommitted records in {partitions}")
    });
    let reviewed = args.consent.review_effects(client, effect).await?;
    if args.consent.dry_run {
        return reviewed.finish_dry_run(args.format, false);
    }

    if fences {
        coordinator
            .fence(client, told.transaction_timeout_ms)
            .await?;
    }

    let name = value::shown(id);
    match (args.format, fences) {
        (Format::Json, _) => {
            print_json(&json!({"transactional_id": id, "state_before": state, "fenced": fences}))
        }
        // The producer may have committed between the two requests.
        (_, true) => print_text(&format!(
            "The producer of {name} is fenced. Its uncommitted records are aborted.\n"
        )),
        (_, false) => print_text(&format!(
            "Nothing to abort: the state of {name} is {state}.\n"
        )),
    }
}

async fn abort_hanging(client: &mut Client, topic: &str, args: &Args) -> Result<(), Failure> {
    let scope = || Scope {
        topic: Some(topic),
        partition: args.partition,
    };
    let mut found = hanging::find(client, scope()).await?;
    found.retain(|it| {
        args.producer_id
            .is_none_or(|only| only == it.producer.producer_id)
    });
    let effects = found.iter().map(|it| {
        let (producer, index) = (it.producer.producer_id, it.start.partition);
        format!("abort the uncommitted records of producer {producer} in {topic} partition {index}")
    });
    let reviewed = args.consent.review_effects(client, effects).await?;
    if args.consent.dry_run {
        return reviewed.finish_dry_run(args.format, false);
    }

    if reviewed.was_asked {
        // The marker would abort a later transaction of the same producer.
        let remaining = hanging::find(client, scope()).await?;
        let starts: BTreeSet<_> = remaining.into_iter().map(|it| it.start).collect();
        found.retain(|it| starts.contains(&it.start));
    }
    let (of, mut aborted) = (found.len(), Vec::new());
    for hanging in found {
        match with_retries(client, async |client| write_marker(client, &hanging).await).await {
            Ok(()) => aborted.push(hanging),
            Err(error) => notice!("ottla: {error}"),
        }
    }

    match args.format {
        Format::Json => print_json(
            &json!({ "aborted": aborted.iter().map(HangingTransaction::json).collect::<Vec<_>>() }),
        )?,
        Format::Table if of == 0 => {
            print_text("Nothing to abort: no matching hanging transaction.\n")?
        }
        Format::Table => print_text("Aborted:\n")
            .and_then(|()| ottla_cli_common::reports::print_hanging(&aborted))?,
    }
    if aborted.len() == of {
        Ok(())
    } else {
        Err(Failure::Partial {
            failed: of - aborted.len(),
            of,
        })
    }
}

async fn write_marker(
    client: &mut Client,
    HangingTransaction {
        start, producer, ..
    }: &HangingTransaction,
) -> Result<(), ClientError> {
    let (topic, partition, producer_id) =
        (start.topic.as_str(), start.partition, producer.producer_id);
    let only = [partition];
    let found = client.topic_with_leaders(topic, false, Some(&only)).await?;
    let leaders = group_by_leader(&found, &only)?;
    let (leader, partition_indexes) = leaders
        .into_iter()
        .next()
        .expect("one partition was requested");
    let marker = WritableTxnMarker {
        producer_id,
        producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(-1),
        transaction_result: false,
        topics: vec![WritableTxnMarkerTopic {
            name: topic.into(),
            partition_indexes,
        }],
        // In Kafka, a higher epoch would fence the real coordinator. The epoch is -1 before the
        // producer's first marker.
        coordinator_epoch: producer.coordinator_epoch.max(0),
        ..WritableTxnMarker::default()
    };
    let response = client
        .call_broker(
            leader,
            &WriteTxnMarkersRequest {
                markers: vec![marker],
            },
        )
        .await?;
    let result = response
        .markers
        .iter()
        .flat_map(|it| &it.topics)
        .flat_map(|it| &it.partitions)
        .next();
    let code = result.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |it| it.error_code);
    check(code, || {
        format!("aborting for producer {producer_id} in partition {partition} of topic {topic}")
    })
}
