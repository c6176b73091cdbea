//! `ottla schema export`.

use std::path::{Path, PathBuf};

use ottla_admin_client::schema_import::download;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::notice;
use serde_json::json;

use super::{common, records};
use crate::topic::archive::Output;

/// Export all schemas with their ids, and all configs and modes.
///
/// Each line is one record of a `_schemas` topic, in the format that `ottla produce --json` reads.
/// Subjects that the user is not authorized to read are left out.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema export --output schemas.jsonl\n  ottla schema export \
                  --brokers old-1 | ottla schema import - --brokers new-1\n\nTo move to \
                  Confluent's registry or Karapace, fill its topic before it first starts:\n  \
                  ottla topic create _schemas --partitions 1 --config cleanup.policy=compact\n  \
                  ottla produce _schemas --json < schemas.jsonl"
)]
pub struct Args {
    /// The output file (default: standard output), compressed if its name ends in .gz or .zst. An
    /// existing file is replaced only when the export is complete.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut registry = common::open(&args.connect).await?;
    let catalog = download::catalog(&mut registry).await?;

    let mut output = Output::open(
        args.output
            .as_deref()
            .filter(|path| *path != Path::new("-")),
    )?;
    for (key, value) in records::of_catalog(&catalog) {
        let line = json!({"key": key, "value": value}).to_string();
        // JSON allows these control characters unescaped, but terminals interpret them.
        let line = match line.contains(char::is_control) {
            true => line.chars().map(escape_control).collect(),
            false => line,
        };
        output.write((line + "\n").as_bytes())?;
    }
    output.finish()?;
    let (versions, configs, modes) = (
        catalog.versions.len(),
        catalog.configs.len(),
        catalog.modes.len(),
    );
    notice!("ottla: exported: versions {versions}, configs {configs}, modes {modes}");
    Ok(())
}

fn escape_control(character: char) -> String {
    match character.is_control() {
        true => format!("\\u{:04x}", u32::from(character)),
        false => character.to_string(),
    }
}
