//! `ottla table list` and `describe`.

use std::fmt::Write as _;

use ottla_admin_client::tables::{self, TableStatus};
use ottla_cli_common::connect::{Failure, Format};
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_notation::times::{format_span, format_time};
use ottla_notation::units::in_units;
use ottla_notation::value::shown;
use serde_json::json;

use super::target::{Output, Target};

pub(super) async fn list(output: &Output) -> Result<(), Failure> {
    let all = tables::list(&mut output.connect.client().await?).await?;
    for status in &all {
        for problem in status.problems() {
            notice!(
                "ottla: warning: table {}: {}",
                shown(&status.name),
                shown(&problem)
            );
        }
    }
    if output.format == Format::Json {
        return print_json(&json!(all));
    }
    let row = |it: &TableStatus| {
        let figures = [it.rows, it.lag_offsets, it.bad_records, it.lost_offsets];
        let [rows, lag, bad, lost] = figures.map(|it| it.to_string());
        [
            it.name.clone(),
            it.state.name().to_owned(),
            rows,
            lag,
            bad,
            lost,
        ]
    };
    print_table(
        ["TABLE", "STATE", "ROWS", "LAG", "BAD", "LOST"],
        &Vec::from_iter(all.iter().map(row)),
    )
}

pub(super) async fn describe(Target { table, output }: &Target) -> Result<(), Failure> {
    let status = tables::describe(&mut output.connect.client().await?, table).await?;
    if output.format == Format::Json {
        print_json(&json!(status))?;
    } else {
        print_text(&summary(&status))?;
        if !status.columns.is_empty() {
            print_text("\n")?;
            print_table(
                ["COLUMN", "TYPE"],
                &Vec::from_iter(status.columns.iter().cloned().map(Into::into)),
            )?;
        }
        print_text(&queries(&status))?;
    }
    for warning in status.warnings() {
        notice!("ottla: warning: {}", shown(&warning));
    }
    match status.problems().join("; ") {
        problems if problems.is_empty() => Ok(()),
        problems => Err(Failure::Rejected(shown(&problems))),
    }
}

fn summary(status: &TableStatus) -> String {
    let contents = if status.has_latest_values {
        "the latest value of each key"
    } else {
        "every record"
    };
    let (files, size) = (
        status.data_files,
        in_units(status.size_bytes.unsigned_abs()),
    );
    let lag = match status.lag_offsets {
        0 => "0".to_owned(),
        offsets => format!("{offsets} offsets, for {}", format_span(status.lag_ms)),
    };
    let lines = [
        (
            "Table",
            format!("{}.{} ({contents})", status.namespace, status.name),
        ),
        ("State", status.state.name().to_owned()),
        ("Rows", status.rows.to_string()),
        ("Data files", format!("{files} ({size})")),
        ("Lag", lag),
        ("Bad records", status.bad_records.to_string()),
        ("Lost offsets", status.lost_offsets.to_string()),
        (
            "Last commit",
            status
                .committed_at_ms
                .map_or_else(|| "none".to_owned(), format_time),
        ),
        ("Location", status.location.clone()),
    ];
    lines
        .iter()
        .fold(String::new(), |mut text, (label, value)| {
            let _ = writeln!(text, "{label:<14}{}", shown(value));
            text
        })
}

/// The directory leads to the newest version only if no external catalog has the table.
fn queries(status: &TableStatus) -> String {
    let Some(metadata) = &status.metadata_location else {
        return String::new();
    };
    let path = shown(if status.has_external_catalog {
        metadata
    } else {
        &status.location
    });
    let (sql, python) = (path.replace('\'', "''"), json!(path));
    format!(
        "\nDuckDB        SELECT * FROM iceberg_scan('{sql}');\n\
         PyIceberg     pyiceberg.table.StaticTable.from_metadata({python}).scan().to_arrow()\n\
         Spark         spark.read.format(\"iceberg\").load({python})\n"
    )
}
