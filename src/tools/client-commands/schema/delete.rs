//! `ottla schema delete`.

use ottla_admin_client::impact::{self, Impact, counted};
use ottla_admin_client::registry::if_found;
use ottla_admin_client::registry::{self, Registry, RegistryError, call, escape};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::output::print_json;
use ottla_client::Client;
use serde_json::{Value, json};

use super::common::{self, LATEST};

/// Delete a subject or one of its versions.
///
/// By default the deletion is soft: the version is no longer listed, but consumers can still look
/// up its id. A version that another schema refers to cannot be deleted.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema delete orders-value --version 3\n  ottla schema \
                  delete orders-value --permanent"
)]
pub struct Args {
    /// The subject.
    #[arg(value_parser = common::subject)]
    subject: String,
    /// Delete only this version: a number, or latest.
    #[arg(long, value_parser = common::version)]
    version: Option<String>,
    /// Delete permanently. Records that were written with the schema can then no longer be decoded,
    /// unless another subject has it too.
    #[arg(long)]
    permanent: bool,
    /// Do not fail if the subject or version does not exist.
    #[arg(long)]
    if_exists: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut registry = common::open_for_change(&args.connect, args.consent).await?;
    let assess = async |client: &mut Client| assess(client, args).await;
    let reviewed = args.consent.review(&mut registry.inner, assess).await?;
    if args.consent.dry_run {
        return reviewed.finish_dry_run(args.format, args.if_exists);
    }

    let versions = match delete(&mut registry, args).await {
        Err(RegistryError::Api { status: 404, .. }) if args.if_exists => json!([]),
        deleted => deleted?,
    };
    match args.format {
        Format::Json => print_json(
            &json!({"subject": args.subject, "versions": versions, "permanent": args.permanent}),
        ),
        Format::Table => Ok(()),
    }
}

/// The effect names the versions, so a registration during the prompt voids the confirmation.
async fn assess(client: &mut Client, args: &Args) -> Impact {
    let subject = &args.subject;
    let (named, found) = match args.version.as_deref() {
        Some(version) => {
            let with_deleted = args.permanent && version != LATEST;
            let found = registry::version(client, subject, version, with_deleted).await;
            (
                format!("version {version} of "),
                found.map(|it| format!("version {} of ", it.version)),
            )
        }
        None => {
            let target = format!(
                "/subjects/{}/versions?deleted={}",
                escape(subject),
                args.permanent
            );
            let found = call::<Vec<i32>>(client, "GET", &target, None).await;
            (
                String::new(),
                found.map(|it| counted(it.len(), "version") + " of "),
            )
        }
    };
    let Some(versions) = if_found(found).unwrap_or_else(|_| Some(named.clone())) else {
        let mut impact = impact::of_effects(client, Vec::new()).await;
        impact.missing.push(format!("{named}subject {subject}"));
        return impact;
    };
    let effect = match args.permanent {
        true => format!(
            "permanently delete {versions}subject {subject}, which can make records unreadable"
        ),
        false => format!("soft-delete {versions}subject {subject}"),
    };
    let mut impact = impact::of_effects(client, vec![effect]).await;
    let target = registry::settings_path("mode", subject) + "?defaultToGlobal=true";
    if let Ok(settings) = call::<Value>(client, "GET", &target, None).await
        && let Some(mode) = settings["mode"].as_str()
        && mode.starts_with("READONLY")
    {
        impact.refusal = Some(format!("subject {subject} is in {mode} mode"));
    }
    impact
}

/// Returns the numbers of the deleted versions.
async fn delete(registry: &mut dyn Registry, args: &Args) -> Result<Value, RegistryError> {
    let mut target = format!("/subjects/{}", escape(&args.subject));
    match args.version.as_deref() {
        None => {}
        // A retried request for `latest` would delete a second version.
        Some(LATEST) => {
            let latest = registry::version(registry, &args.subject, LATEST, false).await?;
            target += &format!("/versions/{}", latest.version);
        }
        Some(number) => target += &format!("/versions/{number}"),
    }
    if args.permanent {
        // The registry requires a soft deletion first, which may have happened already.
        if_found(call::<Value>(registry, "DELETE", &target, None).await)?;
        target += "?permanent=true";
    }
    let deleted: Value = call(registry, "DELETE", &target, None).await?;
    Ok(if deleted.is_array() {
        deleted
    } else {
        json!([deleted])
    })
}
