//! `ottla link list` and `ottla link describe`.

use ottla_admin_client::impact::counted;
use ottla_admin_client::links::{self, LinkStatus, Progress};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_notation::quantity::format_size;
use ottla_notation::times::format_span;
use ottla_notation::value::shown;
use serde_json::{Value, json};

use super::common::Target;

/// List the links, with their state and lag.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla link list")]
pub(super) struct ListArgs {
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

fn to_json(link: &LinkStatus) -> Value {
    let (mut value, progress) = (json!(link), link.progress());
    value["percent"] = json!(progress.percent());
    value["seconds_left"] = json!(progress.seconds_left());
    value["progress"] = json!(progress);
    value["problems"] = json!(link.problems());
    value["warnings"] = json!(link.warnings());
    value
}

pub(super) async fn list(args: &ListArgs) -> Result<(), Failure> {
    let all = links::describe(&mut args.connect.client().await?).await?;
    if args.format == Format::Json {
        return print_json(&all.iter().map(to_json).collect());
    }
    let rows = all.iter().map(|it| {
        let [state, partitions, progress, lag, behind, left] = it.progress().row();
        [
            it.name.clone(),
            state,
            partitions,
            progress,
            lag,
            behind,
            left,
            it.problems().len().to_string(),
        ]
    });
    print_table(
        [
            "LINK",
            "STATE",
            "PARTITIONS",
            "PROGRESS",
            "LAG",
            "BEHIND",
            "TIME-LEFT",
            "PROBLEMS",
        ],
        &Vec::from_iter(rows),
    )
}

pub(super) async fn run(target: &Target) -> Result<(), Failure> {
    let link = target.status(&mut target.connect.client().await?).await?;
    let printed = if target.format == Format::Json {
        print_json(&to_json(&link))
    } else {
        print(&link)
    };
    match link.problems().len() {
        0 => printed,
        count => Err(Failure::Rejected(format!(
            "link {} has {}",
            link.name,
            counted(count, "problem")
        ))),
    }
}

fn print(link: &LinkStatus) -> Result<(), Failure> {
    let list = |patterns: &Option<Vec<String>>| patterns.as_deref().unwrap_or_default().join("  ");
    let rate = link.settings.rate.filter(|it| *it > 0).map(|it| {
        format_size(it.cast_signed()).unwrap_or_else(|| format!("{it} B"))
            + " per second and broker"
    });
    let syncs = link.syncs.iter().map(|(task, it)| match it.problem {
        Some(_) => format!("{task} failing for {}", format_span(it.age_ms)),
        None => format!("{task} {} ago", format_span(it.age_ms)),
    });
    let lines = [
        (
            "Link",
            format!(
                "{}{}",
                link.name,
                if link.is_paused { " (paused)" } else { "" }
            ),
        ),
        ("Source", format!("cluster {}", link.source_cluster)),
        ("Tenant", link.settings.tenant.clone().unwrap_or_default()),
        ("Topics", list(&link.settings.topics)),
        ("Excluded", list(&link.settings.exclude)),
        ("Groups", list(&link.settings.groups)),
        ("Rate", rate.unwrap_or_default()),
        ("Synced", Vec::from_iter(syncs).join(", ")),
    ];
    for (label, text) in lines.iter().filter(|it| !it.1.is_empty()) {
        print_text(&format!("{label:<10}{}\n", shown(text)))?;
    }

    let row = |topic: &str, progress: &Progress| {
        let [state, partitions, progress, lag, behind, left] = progress.row();
        [
            topic.to_owned(),
            state,
            partitions,
            progress,
            lag,
            behind,
            left,
        ]
    };
    print_text("\n")?;
    print_table(
        [
            "TOPIC",
            "STATE",
            "PARTITIONS",
            "PROGRESS",
            "LAG",
            "BEHIND",
            "TIME-LEFT",
        ],
        &Vec::from_iter(link.mirrors.iter().map(|it| row(&it.topic, &it.progress))),
    )?;
    for (heading, lines) in [("Problems", link.problems()), ("Warnings", link.warnings())] {
        if !lines.is_empty() {
            print_text(&lines.iter().fold(format!("\n{heading}:\n"), |text, it| {
                text + "  " + &shown(it) + "\n"
            }))?;
        }
    }
    Ok(())
}
