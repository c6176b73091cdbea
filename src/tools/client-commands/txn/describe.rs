//! `ottla txn describe`.

use ottla_admin_client::transactions::{TransactionDescription, in_seconds};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::TransactionCoordinator;
use ottla_notation::value;
use serde_json::json;

/// Show the producer, state, age, timeout and partitions of transactional ids.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla txn describe billing-1\n  ottla txn describe billing-1 \
                  billing-2 --format json"
)]
pub struct Args {
    /// The transactional ids.
    #[arg(required = true, value_name = "ID", value_parser = value::transactional_id)]
    ids: Vec<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut all = Vec::new();
    for id in &args.ids {
        let mut coordinator = TransactionCoordinator::of(id);
        let told = coordinator.describe(&mut client).await?;
        all.push(TransactionDescription {
            coordinator: coordinator.broker().expect("the coordinator has responded"),
            told,
        });
    }
    match args.format {
        Format::Json => print_json(
            &json!({ "transactions": all.iter().map(TransactionDescription::json).collect::<Vec<_>>() }),
        ),
        Format::Table => print_text(&all.iter().map(text).collect::<Vec<_>>().join("\n")),
    }
}

fn text(known: &TransactionDescription) -> String {
    let told = &known.told;
    let meaning = match told.transaction_state.as_str() {
        "Empty" => " (its producer has not begun a transaction)",
        "Ongoing" => " (read_committed consumers wait until the transaction ends or times out)",
        "PrepareCommit" | "PrepareAbort" => {
            " (decided; if this state persists, one of its partitions is not accepting writes)"
        }
        _ => "",
    };
    let mut lines = vec![
        ("Id", known.id()),
        ("State", format!("{}{meaning}", told.transaction_state)),
        (
            "Producer",
            format!("{}, epoch {}", told.producer_id, told.producer_epoch),
        ),
        ("Coordinator", known.coordinator.to_string()),
        ("Open for", known.open_for()),
        ("Timeout", in_seconds(told.transaction_timeout_ms.into())),
    ];
    for topic in &told.topics {
        let partitions: Vec<_> = topic.partitions.iter().map(i32::to_string).collect();
        lines.push((
            "Partitions",
            format!("{}:{}", topic.topic, partitions.join(",")),
        ));
    }
    lines
        .iter()
        .map(|(key, value)| format!("{key:<11}  {}\n", ottla_notation::value::shown(value)))
        .collect()
}
