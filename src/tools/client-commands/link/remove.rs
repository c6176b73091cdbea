//! `ottla link resync` and `ottla link delete`.

use ottla_admin_client::consent::Consent;
use ottla_admin_client::links::{Action, counted_offsets};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::value;

use super::common::Target;

/// Delete mirrors, and copy them from the source again.
///
/// A diverged mirror may have the only copy of some records, so export it first.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla link resync old --topics orders\n  ottla link resync old --topics orders --apply"
)]
pub(super) struct ResyncArgs {
    /// The mirrors, by their exact names.
    #[arg(long, required = true, value_name = "TOPIC,...", value_delimiter = ',', value_parser = value::topic)]
    topics: Vec<String>,
    /// Delete the mirrors. Without this flag, the command only shows what it would do.
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target: Target,
}

/// Delete a link whose mirrors are all promoted or deleted. Topics, offsets and ACLs stay.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla link delete old")]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn resync(
    ResyncArgs {
        topics,
        apply,
        consent,
        target,
    }: &ResyncArgs,
) -> Result<(), Failure> {
    let (consent, action) = (consent.with_apply(*apply), Action::Resync(topics.clone()));
    let mut client = consent.connect(&target.connect).await?;
    target.change(&mut client, action.clone(), true).await?;
    let mirrors = target
        .status(&mut client)
        .await?
        .mirrors
        .into_iter()
        .filter(|it| topics.contains(&it.topic));
    let effects = mirrors.map(|it| {
        format!(
            "delete mirror {} with its {}, including any records that the source no longer has, and the offsets that groups have committed for it here",
            it.topic, counted_offsets(it.progress.mirrored_offsets)
        )
    });
    let reviewed = consent.review_effects(&mut client, effects).await?;
    if consent.dry_run {
        return reviewed.finish_dry_run(target.format, false);
    }
    let outcome = target.change(&mut client, action, false).await?;
    target.print(
        "Deleted these mirrors, which the link now copies again:",
        &outcome,
        false,
    )
}

pub(super) async fn delete(DeleteArgs { consent, target }: &DeleteArgs) -> Result<(), Failure> {
    let mut client = consent.connect(&target.connect).await?;
    target.change(&mut client, Action::Delete, true).await?;
    let mut effects = vec![format!(
        "delete link {}, which then no longer watches the source for forgotten producers, and cannot be reversed or rolled back",
        target.link
    )];
    let late = target
        .status(&mut client)
        .await?
        .mirrors
        .into_iter()
        .filter(|it| it.late_offsets > 0);
    effects.extend(late.map(|it| {
        format!(
            "forget that topic {} has {} at the source that the link never mirrored",
            it.topic,
            counted_offsets(it.late_offsets)
        )
    }));
    let reviewed = consent.review_effects(&mut client, effects).await?;
    if consent.dry_run {
        return reviewed.finish_dry_run(target.format, false);
    }
    let outcome = target.change(&mut client, Action::Delete, false).await?;
    target.print(&format!("Deleted link {}.", target.link), &outcome, false)
}
