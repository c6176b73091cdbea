//! `ottla schema get`.

use std::io::{self, IsTerminal};

use ottla_admin_client::registry::{self, RegisteredSchema, call, escape};
use ottla_admin_client::schema_diff::pretty;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{json_text, print_product};
use ottla_notation::value;
use serde_json::json;

use super::common::{self, LATEST, printable};

/// Print a schema.
///
/// Prints only the schema's text, so the output can be saved and edited. With `--format json`, also
/// prints its id, references, metadata and rule set.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema get orders-value > order.avsc\n  ottla schema get \
                  orders-value --version 2 --format json\n  ottla schema get --id 17"
)]
pub struct Args {
    /// The subject. With --id, it selects only the context.
    #[arg(required_unless_present = "id", value_parser = common::subject)]
    subject: Option<String>,
    /// The version number, or latest (the default).
    #[arg(long, value_parser = common::version, conflicts_with = "id")]
    version: Option<String>,
    /// Print the schema with this id.
    #[arg(long, value_parser = value::number(0, i32::MAX))]
    id: Option<i32>,
    /// Also find a soft-deleted version.
    #[arg(long)]
    deleted: bool,
    /// Print the text as it is stored, without indenting it.
    #[arg(long)]
    raw: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut registry = common::open(&args.connect).await?;
    let subject = args.subject.as_deref().unwrap_or_default();
    let found: RegisteredSchema = match args.id {
        Some(id) => {
            let target = format!("/schemas/ids/{id}?subject={}", escape(subject));
            call(&mut registry, "GET", &target, None).await?
        }
        None => {
            let version = args.version.as_deref().unwrap_or(LATEST);
            registry::version(&mut registry, subject, version, args.deleted).await?
        }
    };

    if args.format == Format::Json {
        // An id may belong to many versions.
        let version = args.id.is_none().then_some(&found);
        return print_product(&json_text(&json!({
            "subject": version.map(|it| &it.subject), "version": version.map(|it| it.version),
            "deleted": version.map(|it| it.deleted), "id": args.id.unwrap_or(found.id), "guid": found.guid,
            "type": found.schema_type(), "references": found.references.as_deref().unwrap_or_default(),
            "metadata": found.metadata, "rule_set": found.rule_set, "schema": found.schema,
        })));
    }
    let text = match args.raw {
        true => found.schema,
        false => {
            pretty(found.schema_type(), &found.schema)
                .trim_end()
                .to_owned()
                + "\n"
        }
    };
    match io::stdout().is_terminal() {
        true => print_product(&printable(&text)),
        false => print_product(&text),
    }
}
