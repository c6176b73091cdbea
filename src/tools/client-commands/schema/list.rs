//! `ottla schema list`.

use std::collections::BTreeMap;

use ottla_admin_client::registry::if_found;
use ottla_admin_client::registry::{self, RegisteredSchema, Registry, call, escape};
use ottla_admin_client::schema_import::download;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table};
use serde_json::json;

use super::common::{self, summary};

/// List subjects with their latest versions, or the versions of one subject.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema list\n  ottla schema list --prefix orders\n  ottla \
                  schema list orders-value --deleted"
)]
pub struct Args {
    /// List the versions of this subject.
    #[arg(value_parser = common::subject)]
    subject: Option<String>,
    /// List only the subjects that start with this text.
    #[arg(long, value_name = "TEXT", value_parser = common::subject, conflicts_with = "subject")]
    prefix: Option<String>,
    /// Also list what is soft-deleted.
    #[arg(long)]
    deleted: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut registry = common::open(&args.connect).await?;
    let (name, found) = match &args.subject {
        Some(subject) => (
            "versions",
            versions(&mut registry, subject, args.deleted).await?,
        ),
        None => ("subjects", subjects(&mut registry, args).await?),
    };
    if args.format == Format::Json {
        return print_json(&json!({ name: found.iter().map(summary).collect::<Vec<_>>() }));
    }
    let row = |it: &RegisteredSchema| {
        let state = if it.deleted { "soft-deleted" } else { "active" };
        [
            it.subject.clone(),
            it.version.to_string(),
            it.id.to_string(),
            it.schema_type().to_owned(),
            state.to_owned(),
        ]
    };
    print_table(
        ["SUBJECT", "VERSION", "ID", "TYPE", "STATE"],
        &found.iter().map(row).collect::<Vec<_>>(),
    )
}

async fn versions(
    registry: &mut dyn Registry,
    subject: &str,
    with_deleted: bool,
) -> Result<Vec<RegisteredSchema>, Failure> {
    let target = format!(
        "/subjects/{}/versions?deleted={with_deleted}",
        escape(subject)
    );
    let mut found = Vec::new();
    for number in call::<Vec<i32>>(registry, "GET", &target, None).await? {
        found.extend(if_found(
            registry::version(registry, subject, &number.to_string(), with_deleted).await,
        )?);
    }
    Ok(found)
}

async fn subjects(
    registry: &mut dyn Registry,
    args: &Args,
) -> Result<Vec<RegisteredSchema>, Failure> {
    let prefix = escape(args.prefix.as_deref().unwrap_or(":*:"));
    let mut latest = BTreeMap::new();
    // A subject's latest active version replaces a soft-deleted one, even a later one.
    for deleted in [true, false].into_iter().filter(|it| args.deleted || !it) {
        let query = format!("latestOnly=true&deleted={deleted}&subjectPrefix={prefix}");
        let found = download::schemas(registry, &query).await?;
        latest.extend(found.into_iter().map(|(key, it)| (key.0, it.into_schema())));
    }
    Ok(latest.into_values().collect())
}
