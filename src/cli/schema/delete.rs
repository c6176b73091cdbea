//! `ottla schema delete`.

use ottla_admin::registry::{self, Registry, RegistryError, call, escape};
use ottla_command::connect::{Connect, Failure, Format, print_json};
use serde_json::{Value, json};

use super::common::{self, LATEST, if_found};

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
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut registry = common::open(&args.connect).await?;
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
