//! `ottla link reverse` and `ottla link rollback`, which make writable topics mirrors.

mod retention;
mod rollback;
mod unmirrored;

use std::path::PathBuf;
use std::time::Duration;

use ottla_admin_client::impact::counted;
use ottla_admin_client::links::{Action, LinkStatus, MirrorState};
use ottla_admin_client::tenants;
use ottla_base::namespace::DEFAULT_TENANT;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
pub(super) use rollback::RollbackOptions;

use super::common::{Target, pattern, selection, warn};

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("what").required(true).args(["topics", "all"])))]
pub(super) struct Args {
    /// The promoted topics. Must match whole names. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    topics: Vec<String>,
    /// All promoted topics.
    #[arg(long)]
    all: bool,
    /// A profile or client properties file of the other cluster.
    #[arg(long, value_name = "NAME|FILE")]
    source_profile: PathBuf,
    /// A new file for the records that only this cluster has, as JSON lines. Required if there are any.
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Make the topics mirrors. Without this flag, the command only checks whether it could.
    #[arg(long)]
    apply: bool,
    /// How long --apply waits for the topics to follow the other cluster.
    #[arg(long, value_name = "SECONDS", default_value = "90", value_parser = ottla_cli_common::connect::seconds)]
    wait: Duration,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: &Args, rollback: Option<&RollbackOptions>) -> Result<(), Failure> {
    if args.export.as_ref().is_some_and(|it| it.as_os_str() == "-") {
        return Err(Failure::Usage(
            "--export needs a file, because it gets the only copy of the records".to_owned(),
        ));
    }
    let (consent, target) = (args.consent.with_apply(args.apply), &args.target);
    let patterns = selection(args.all, &args.topics);
    let (verb, noun, action) = match rollback.is_some() {
        true => ("roll back", "rollback", Action::Rollback(patterns)),
        false => ("reverse", "reversal", Action::Reverse(patterns)),
    };
    let mut client = consent.connect(&target.connect).await?;
    let mut checked = target.change(&mut client, action.clone(), true).await?;
    if let Some(options) = rollback {
        options.check_gaps(&target.status(&mut client).await?, &mut checked);
    }
    target.refuse_if_blocked(verb, &checked, consent.dry_run)?;
    let mut source = target
        .source(&checked.source_cluster, &args.source_profile)
        .await?;
    retention::check(&mut client, &mut source, &mut checked).await?;
    target.refuse_if_blocked(verb, &checked, consent.dry_run)?;
    let views = tenants::views(&mut client).await?;
    let effects = tenants::effects_on_views(&views, DEFAULT_TENANT, |name| {
        checked.topics.iter().any(|it| it == name)
    });
    let effects = Vec::from_iter(effects.map(|it| format!("copying its source again would {it}")));
    checked.warnings.extend(effects);
    if consent.dry_run {
        return target.print(&format!("Ready to {verb} with --apply:"), &checked, true);
    }
    warn(&checked.warnings);
    let effects = checked.topics.iter().map(|it| {
        format!(
            "make topic {it} a read-only mirror of cluster {}; if it has offsets that the source \
             lacks, delete it here and copy it again",
            checked.source_cluster
        )
    });
    consent.review_effects(&mut client, effects).await?;

    // The link overwrites the local offsets as soon as the topics are mirrors.
    let mut warnings = Vec::new();
    if let Some(options) = rollback {
        let link = target.status(&mut client).await?;
        warnings =
            rollback::copy_offsets(&mut client, &mut source, &link, &checked.topics, options)
                .await?;
    }
    let mut outcome = target.change(&mut client, action.clone(), false).await?;
    target.refuse_if_blocked(verb, &outcome, false)?;

    let is_compared = |link: &LinkStatus| {
        link.mirrors
            .iter()
            .all(|it| it.progress.percent().is_some() || it.progress.state == MirrorState::Diverged)
    };
    let mut link = target
        .follow(&mut client, (noun, &outcome.topics), args.wait, is_compared)
        .await?;
    // The other cluster may have demoted its topics at the same time.
    if let Err(failure) = target.change(&mut client, action, true).await {
        notice!(
            "ottla: the topics are mirrors now; unless the error says otherwise, repeat this command to finish the {noun}"
        );
        return Err(failure);
    }
    let (diverged, kept): (Vec<_>, _) = link
        .mirrors
        .into_iter()
        .partition(|it| it.progress.state == MirrorState::Diverged);
    link.mirrors = kept;
    warnings.extend(link.problems());
    if !diverged.is_empty() {
        let saved =
            unmirrored::export(&mut client, &mut source, &diverged, args.export.as_deref()).await?;
        warnings.extend(saved);
        let names = Vec::from_iter(diverged.into_iter().map(|it| it.topic));
        warnings.push(format!(
            "these topics were deleted here, and are being copied again: {}",
            names.join(", ")
        ));
        target
            .change(&mut client, Action::Resync(names), false)
            .await?;
    }
    if rollback.is_some() {
        rollback::remove_fences(&mut source, &outcome.topics).await?;
    }

    outcome.warnings = warnings;
    let heading = format!(
        "Link {} now mirrors {}, whose clients must use the other cluster:",
        target.link,
        counted(outcome.topics.len(), "topic")
    );
    target.print(&heading, &outcome, false)
}
