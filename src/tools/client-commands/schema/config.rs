//! `ottla schema config`.

use ottla_admin_client::registry::call;
use ottla_admin_client::registry::{if_found, settings_path};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table};
use ottla_config::COMPATIBILITY_LEVELS;
use ottla_notation::value;
use serde_json::{Map, Value, json};

use super::common;

const MODES: &[&str] = &["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];

/// Show or change the compatibility level and the mode.
///
/// Without a subject, applies to all subjects of the default context that have no setting of their
/// own. Shows the settings that are in effect, including inherited ones.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema config\n  ottla schema config orders-value \
                  --compatibility FULL_TRANSITIVE\n  ottla schema config --mode READWRITE\n  \
                  ottla schema config orders-value --reset"
)]
pub struct Args {
    /// The subject, which need not exist yet, or a context written as `:.CONTEXT:`.
    #[arg(value_parser = common::subject)]
    subject: Option<String>,
    /// Set the level: NONE, BACKWARD, FORWARD, FULL, or one of the last three with _TRANSITIVE.
    #[arg(long, value_name = "LEVEL", value_parser = value::one_of(&COMPATIBILITY_LEVELS))]
    compatibility: Option<String>,
    /// Set the mode: READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.
    #[arg(long, value_parser = value::one_of(MODES))]
    mode: Option<String>,
    /// Remove the whole config and the mode, so that they are inherited again.
    #[arg(long, conflicts_with_all = ["compatibility", "mode"])]
    reset: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut registry = common::open(&args.connect).await?;
    let scope = args.subject.as_deref().unwrap_or_default();
    let [config, mode] = ["config", "mode"].map(|kind| settings_path(kind, scope));
    if args.reset {
        for target in [&mode, &config] {
            if_found(call::<Value>(&mut registry, "DELETE", target, None).await)?;
        }
    }
    let mut changes = [
        args.mode.as_ref().map(|it| (&mode, json!({ "mode": it }))),
        args.compatibility
            .as_ref()
            .map(|it| (&config, json!({ "compatibility": it }))),
    ];
    // A read-only mode rejects the change of the config.
    if args
        .mode
        .as_ref()
        .is_some_and(|it| it.starts_with("READONLY"))
    {
        changes.reverse();
    }
    for (target, body) in changes.into_iter().flatten() {
        // IMPORT mode needs `force` if there are schemas. It never lets a client overwrite them.
        let target = format!("{target}?force=true");
        call::<Value>(&mut registry, "PUT", &target, Some(&body)).await?;
    }

    let mut settings = Map::new();
    for target in [config, mode] {
        let target = target + "?defaultToGlobal=true";
        settings.extend(call::<Map<_, _>>(&mut registry, "GET", &target, None).await?);
    }
    if let Some(level) = settings.remove("compatibilityLevel") {
        settings.insert("compatibility".to_owned(), level);
    }
    if args.format == Format::Json {
        return print_json(&json!({"subject": args.subject, "configs": settings}));
    }
    let row = |(name, value): (String, Value)| {
        [
            name,
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned),
        ]
    };
    print_table(
        ["CONFIG", "VALUE"],
        &settings.into_iter().map(row).collect::<Vec<_>>(),
    )
}
