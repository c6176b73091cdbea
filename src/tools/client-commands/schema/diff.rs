//! `ottla schema diff`.

use std::path::{Path, PathBuf};

use ottla_admin_client::registry::{self, RegisteredSchema, Registry, call, escape};
use ottla_admin_client::schema_diff::{diff, pretty, unified};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_text};
use ottla_notation::value::shown;
use ottla_schema::{Schema, Strictness};
use serde_json::{Value, json};

use super::common::{self, LATEST, printable};
use super::schema_file;

/// Show the difference between two versions of a subject, or between a version and a file.
///
/// Prints a unified diff of the indented schemas, or nothing if they are equal. By default,
/// compares the latest version with the one before it.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema diff orders-value\n  ottla schema diff orders-value \
                  --from 1 --to 3\n  ottla schema diff orders-value --file order.avsc"
)]
pub struct Args {
    /// The subject.
    #[arg(value_parser = common::subject)]
    subject: String,
    /// The old version (default: the one before --to, or the latest with --file).
    #[arg(long, value_name = "VERSION", value_parser = common::version)]
    from: Option<String>,
    /// The new version (default: the latest).
    #[arg(long, value_name = "VERSION", value_parser = common::version, conflicts_with = "file")]
    to: Option<String>,
    /// Use this file as the new version, or standard input if it is -.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// One side of a comparison.
struct Side {
    /// The version number, or the file's name.
    origin: Value,
    label: String,
    text: String,
}

impl Side {
    fn new(version: &RegisteredSchema, text: String) -> Self {
        Self {
            origin: version.version.into(),
            label: format!(
                "{} version {} (id {})",
                version.subject, version.version, version.id
            ),
            text,
        }
    }

    /// Appends the references, metadata and rules, because two versions may differ only in those.
    fn with_details(version: &RegisteredSchema) -> Self {
        let mut text = pretty(version.schema_type(), &version.schema)
            .trim_end()
            .to_owned();
        for it in version.references.iter().flatten() {
            text += &format!("\nreference: {}={}:{}", it.name, it.subject, it.version);
        }
        for (name, value) in [
            ("metadata", &version.metadata),
            ("rule set", &version.rule_set),
        ] {
            text.extend(value.as_ref().map(|value| format!("\n{name}: {value:#}")));
        }
        Self::new(version, text)
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut registry = common::open(&args.connect).await?;
    let (old, new) = match &args.file {
        Some(file) => {
            let old = fetch(&mut registry, &args.subject, args.from.as_deref()).await?;
            version_and_file(&old, file)?
        }
        None => {
            let new = fetch(&mut registry, &args.subject, args.to.as_deref()).await?;
            let from = match &args.from {
                Some(from) => from.clone(),
                None => version_before(&mut registry, &new).await?,
            };
            let old = fetch(&mut registry, &args.subject, Some(&from)).await?;
            (Side::with_details(&old), Side::with_details(&new))
        }
    };

    let mut text = unified(&diff(&old.text, &new.text));
    if !text.is_empty() {
        text = format!(
            "--- {}\n+++ {}\n{text}",
            shown(&old.label),
            shown(&new.label)
        );
    }
    match args.format {
        Format::Json => print_json(
            &json!({"subject": args.subject, "from": old.origin, "to": new.origin,
                                           "equal": text.is_empty(), "diff": text}),
        ),
        Format::Table => print_text(&printable(&text)),
    }
}

/// Returns a version, which may be soft-deleted if it is given by its number.
async fn fetch(
    registry: &mut dyn Registry,
    subject: &str,
    version: Option<&str>,
) -> Result<RegisteredSchema, Failure> {
    let version = version.unwrap_or(LATEST);
    Ok(registry::version(registry, subject, version, version != LATEST).await?)
}

async fn version_before(
    registry: &mut dyn Registry,
    new: &RegisteredSchema,
) -> Result<String, Failure> {
    let target = format!("/subjects/{}/versions", escape(&new.subject));
    let numbers: Vec<i32> = call(registry, "GET", &target, None).await?;
    let before = numbers.into_iter().filter(|it| *it < new.version).max();
    before.map(|it| it.to_string()).ok_or_else(|| {
        let (subject, version) = (shown(&new.subject), new.version);
        Failure::NotFound(format!(
            "subject {subject} has no version before {version}: pass --from or --file"
        ))
    })
}

fn version_and_file(old: &RegisteredSchema, file: &Path) -> Result<(Side, Side), Failure> {
    let (schema_type, text) = (old.schema_type(), schema_file::read(file)?);
    // The canonical text has no comments or formatting, which the registry would not keep either.
    // A schema that is invalid or needs its references is compared as it is written.
    let canonical =
        |text| Schema::parse(schema_type, text, &[], Strictness::Lenient).map(|it| it.canonical());
    let (old_text, new_text) = match (canonical(&old.schema), canonical(&text)) {
        (Ok(old), Ok(new)) => (old, new),
        _ => (old.schema.clone(), text.clone()),
    };
    let label = file.display().to_string();
    let new = Side {
        origin: label.clone().into(),
        label,
        text: pretty(schema_type, &new_text),
    };
    Ok((Side::new(old, pretty(schema_type, &old_text)), new))
}
