//! `ottla group import`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_admin_client::group_offsets::{Partition, committed};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_config::lenient;
use ottla_notation::value;
use serde::Deserialize;

use super::reset::{apply_or_show, check_can_commit};

/// Commit offsets from a file written by `ottla group export`.
///
/// Without --apply, only shows what would change.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla group import billing.json\n  ottla group import billing.json \
                  --group billing-2 --apply"
)]
pub struct Args {
    /// The file to import.
    file: PathBuf,
    /// The group to commit the offsets for (default: the group named in the file). It must have no
    /// active members.
    #[arg(short, long, value_parser = value::group)]
    group: Option<String>,
    /// Commit the offsets instead of only showing them.
    #[arg(long)]
    apply: bool,
    /// Change nothing, which is the default.
    #[arg(long, conflicts_with = "apply")]
    dry_run: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Exported {
    group: String,
    offsets: Vec<ExportedOffset>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportedOffset {
    topic: String,
    partition: i32,
    offset: i64,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let bad = |problem: String| Failure::Data {
        what: args.file.display().to_string(),
        problem,
    };
    let bytes = std::fs::read(&args.file).map_err(|error| bad(error.to_string()))?;
    let text = lenient::decode(&bytes).map_err(|error| bad(error.to_string()))?;
    let exported: Exported =
        serde_json::from_str(&text).map_err(|error| bad(describe_json_error(&text, &error)))?;

    let group = args.group.clone().unwrap_or(exported.group);
    let mut after: BTreeMap<Partition, i64> = BTreeMap::new();
    for ExportedOffset {
        topic,
        partition,
        offset,
    } in exported.offsets
    {
        if partition < 0 || offset < 0 {
            return Err(bad(format!(
                "{topic} partition {partition}, offset {offset}: negative values are not allowed"
            )));
        }
        after.insert((topic, partition), offset);
    }

    let consent = Consent::given(!args.apply);
    let mut client = consent.connect(&args.connect).await?;
    if args.dry_run {
        check_can_commit(&mut client, &group).await?;
    }
    let before = committed(&mut client, &group).await?;
    apply_or_show(
        &mut client,
        args.format,
        &group,
        consent,
        None,
        (&before, &after),
    )
    .await
}

/// Formats a JSON parse error, and points out a look-alike character such as a typographic quote if
/// the line contains one.
fn describe_json_error(text: &str, error: &serde_json::Error) -> String {
    let line = text
        .lines()
        .nth(error.line().saturating_sub(1))
        .unwrap_or_default();
    lenient::describe_confusable(line)
        .map_or_else(|| error.to_string(), |cause| format!("{error} ({cause})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_error_identifies_a_lookalike_character() {
        let text = "{\"group\": \"a\",\n \u{201c}offsets\u{201d}: []}";
        let error = serde_json::from_str::<Exported>(text).unwrap_err();
        let told = describe_json_error(text, &error);
        assert!(
            told.contains("line 2") && told.contains("column 2 is a typographic quote"),
            "{told}"
        );
    }
}
