//! `ottla txn list`.

use ottla_admin_client::hanging::{HangingTransaction, Scope};
use ottla_admin_client::transactions::{TransactionDescription, with_retries};
use ottla_admin_client::{hanging, transactions};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table};
use ottla_notation::value;
use ottla_protocol::messages::ListTransactionsRequest;
use ottla_state::transactions::State;
use serde_json::json;

/// List transactional ids or hanging transactions.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla txn list --state Ongoing\n  ottla txn list --hanging\n  \
                  ottla txn list --hanging orders --format json\n\nA transaction is hanging if it \
                  is open in a partition and no coordinator will end it there. It never times \
                  out, and\nit blocks read_committed consumers until you run `ottla txn abort \
                  --hanging TOPIC`."
)]
pub struct Args {
    /// List only ids in these states: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit,
    /// CompleteAbort.
    #[arg(short, long, value_delimiter = ',', value_name = "STATE,...", value_parser = value::one_of(&State::NAMES))]
    state: Vec<String>,
    /// List the hanging transactions of this topic (or of all topics) instead, with the reason for
    /// each.
    #[arg(long, value_name = "TOPIC", value_parser = value::topic, conflicts_with = "state")]
    hanging: Option<Option<String>>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    if let Some(topic) = &args.hanging {
        let found = hanging::find(
            &mut client,
            Scope {
                topic: topic.as_deref(),
                partition: None,
            },
        )
        .await?;
        return match args.format {
            Format::Json => print_json(
                &json!({ "hanging": found.iter().map(HangingTransaction::json).collect::<Vec<_>>() }),
            ),
            Format::Table => ottla_cli_common::reports::print_hanging(&found),
        };
    }

    let state_filters = args
        .state
        .iter()
        .map(|state| state.as_str().into())
        .collect();
    let filter = ListTransactionsRequest {
        state_filters,
        ..Default::default()
    };
    let mut all = with_retries(&mut client, async |client| {
        transactions::describe_all(client, &filter).await
    })
    .await?;
    // The state of an id may have changed between ListTransactions and DescribeTransactions.
    all.retain(|known| {
        args.state.is_empty() || filter.state_filters.contains(&known.told.transaction_state)
    });
    if args.format == Format::Json {
        return print_json(
            &json!({ "transactions": all.iter().map(TransactionDescription::json).collect::<Vec<_>>() }),
        );
    }
    let row = |known: &TransactionDescription| {
        let (state, producer) = (
            known.told.transaction_state.to_string(),
            known.told.producer_id.to_string(),
        );
        let partitions = known.partitions().count().to_string();
        [
            known.id(),
            state,
            known.open_for(),
            partitions,
            producer,
            known.coordinator.to_string(),
        ]
    };
    let columns = [
        "TRANSACTIONAL-ID",
        "STATE",
        "OPEN-FOR",
        "PARTITIONS",
        "PRODUCER-ID",
        "COORDINATOR",
    ];
    print_table(columns, &all.iter().map(row).collect::<Vec<_>>())
}
