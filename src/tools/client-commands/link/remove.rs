//! `ottla link resync`, `release` and `delete`.

use ottla_admin_client::links::{Action, Outcome, counted_offsets};
use ottla_admin_client::tenants;
use ottla_base::namespace::DEFAULT_TENANT;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::consent::Consent;
use ottla_notation::value;

use super::common::{Target, pattern, selection};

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

/// Let mirrors delete the records that they hold although the source has deleted them.
///
/// If the source was rolled back while the link was disconnected, those may be the only copy.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("what").required(true).args(["topics", "all"])))]
#[command(
    after_help = "Examples:\n  ottla link release old --all\n  ottla link release old --topics jobs --apply"
)]
pub(super) struct ReleaseArgs {
    /// The mirrors. Must match whole names. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    topics: Vec<String>,
    /// All mirrors that hold records.
    #[arg(long)]
    all: bool,
    /// Delete the records. Without this flag, the command only shows what it would do.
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
    let (link, views) = (
        target.status(&mut client).await?,
        tenants::views(&mut client).await?,
    );
    let tenant = link.settings.tenant.as_deref().unwrap_or(DEFAULT_TENANT);
    let mirrors = link.mirrors.iter().filter(|it| topics.contains(&it.topic));
    let effects = mirrors.map(|it| {
        format!(
            "delete mirror {} with its {}, including any records that the source no longer has, and the offsets that groups have committed for it here",
            it.topic, counted_offsets(it.progress.mirrored_offsets)
        )
    });
    let effects = effects.chain(tenants::effects_on_views(&views, tenant, |name| {
        topics.iter().any(|it| it == name)
    }));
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

pub(super) async fn release(args: &ReleaseArgs) -> Result<(), Failure> {
    let (consent, target) = (args.consent.with_apply(args.apply), &args.target);
    let mut client = consent.connect(&target.connect).await?;
    let action = Action::Release(selection(args.all, &args.topics));
    let selected = target.change(&mut client, action, true).await?.topics;
    let mut mirrors = target.status(&mut client).await?.mirrors;
    mirrors.retain(|it| it.progress.held_offsets > 0 && selected.binary_search(&it.topic).is_ok());
    let effects = mirrors.iter().map(|it| {
        let (topic, held) = (&it.topic, counted_offsets(it.progress.held_offsets));
        format!("delete {held} of mirror {topic}, which the source no longer has")
    });
    let reviewed = consent.review_effects(&mut client, effects).await?;
    if consent.dry_run {
        return reviewed.finish_dry_run(target.format, false);
    }
    // Only what was shown is released. Of the characters in a topic's name, only the dot is special.
    let mut released = Outcome::default();
    for mirrors in mirrors.chunks(1_000) {
        let names = mirrors.iter().map(|it| it.topic.replace('.', "\\."));
        let action = Action::Release(names.collect());
        (released.topics).extend(target.change(&mut client, action, false).await?.topics);
    }
    let heading = match released.topics.is_empty() {
        true => "No mirror that has a leader holds records.",
        false => "These mirrors follow the source's deletions again:",
    };
    target.print(heading, &released, false)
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
