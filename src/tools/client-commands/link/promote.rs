//! `ottla link promote`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use ottla_admin_client::impact::counted;
use ottla_admin_client::links::topics::{FENCE_WARNING, fence_of};
use ottla_admin_client::links::{Action, LinkStatus, Outcome, PromoteOptions};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError};
use ottla_notation::value::shown;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::CreateAclsRequest;
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_state::access::{Pattern, ResourceType};
use tokio::time::{Instant, sleep};

use super::common::{Target, is_promoted, pattern, selection};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the command follows a promotion that has begun, whatever `--wait` says.
const FOLLOW_TIME_MIN: Duration = Duration::from_secs(60);

/// Make mirrors writable, once they have everything that the source has.
///
/// Stop the source's producers and consumers first. A promotion that has begun continues without
/// this command, and repeating the command follows it.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true).args(["topics", "all", "schemas"])))]
#[command(
    after_help = "Examples:\n  ottla link promote old --all\n  ottla link promote old --topics 'orders.*' --apply\n  ottla link promote old --all --fence --source-profile admin.properties --apply"
)]
pub(super) struct Args {
    /// The mirrors to promote. Must match whole names. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern, conflicts_with = "all")]
    topics: Vec<String>,
    /// Promote all mirrors, and then the schema registry.
    #[arg(long)]
    all: bool,
    /// Stop syncing schemas, and let this cluster's registry accept new ones.
    #[arg(long)]
    schemas: bool,
    /// Promote. Without this flag, the command only checks whether it could.
    #[arg(long)]
    apply: bool,
    /// First deny all users Write on the topics at the source. Its super users can still write.
    #[arg(long, requires = "source_profile")]
    fence: bool,
    /// A profile or client properties file of a user who may create ACLs at the source.
    #[arg(long, value_name = "NAME|FILE", requires = "fence")]
    source_profile: Option<PathBuf>,
    /// Allow groups that have members at the source. They may read some records twice.
    #[arg(long)]
    live_consumers: bool,
    /// Confirm that the source's producers restart before they write here, if their ids collide.
    #[arg(long)]
    restart_producers: bool,
    /// Allow mirrors that have missed offsets or tombstones, or hold records that the source has deleted.
    #[arg(long)]
    accept_incomplete: bool,
    /// Allow groups with members or commits here. They do not get the source's offsets, and may skip records.
    #[arg(long)]
    keep_local_offsets: bool,
    /// How long --apply waits for the checks to pass.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = ottla_cli_common::connect::seconds)]
    wait: Duration,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let (consent, target) = (args.consent.with_apply(args.apply), &args.target);
    let mut client = consent.connect(&target.connect).await?;
    let options = PromoteOptions {
        topics: selection(args.all, &args.topics),
        schemas: args.all || args.schemas,
        live_consumers: args.live_consumers,
        restart_producers: args.restart_producers,
        accept_incomplete: args.accept_incomplete,
        keep_local_offsets: args.keep_local_offsets,
    };
    let mut checked = Outcome::default();
    if consent.dry_run || args.fence {
        checked = (target.change(&mut client, Action::Promote(options.clone()), true)).await?;
    }
    if consent.dry_run {
        target.refuse_if_blocked("promote", &checked, true)?;
        return target.print("Ready to promote with --apply:", &checked, true);
    }
    if let Some(profile) = &args.source_profile {
        let link = target.status(&mut client).await?;
        fence(
            &mut target.source(&link.source_cluster, profile).await?,
            &checked.topics,
        )
        .await?;
    }

    // The registry goes last, because the source must keep it if the topics' promotion is canceled.
    let topics = PromoteOptions {
        schemas: false,
        ..options.clone()
    };
    let outcome = promote(args, &mut client, topics, checked.topics)
        .await
        .inspect_err(|_| {
            if args.fence {
                notice!("ottla: the source still denies writes; to undo that, delete its ACLs that deny User:* Write on these topics");
            }
        })?;
    if options.schemas {
        promote(
            args,
            &mut client,
            PromoteOptions {
                topics: Vec::new(),
                ..options
            },
            Vec::new(),
        )
        .await?;
    }
    let heading = match outcome.topics.len() {
        0 => "The schema registry accepts new schemas.".to_owned(),
        count => format!(
            "Promoted {}. Point their clients at this cluster:",
            counted(count, "topic")
        ),
    };
    target.print(&heading, &outcome, false)
}

async fn fence(source: &mut Client, topics: &[String]) -> Result<(), Failure> {
    // With allow.everyone.if.no.acl.found, a topic's first ACL would also deny all its readers.
    let mut acls = match ottla_admin_client::acls::describe_acls(source).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            let why = "--fence needs ACLs, but the source does not enforce them (SECURITY_DISABLED): stop its producers, and omit --fence and --source-profile";
            return Err(Failure::Rejected(why.to_owned()));
        }
        acls => acls?,
    };
    acls.retain(|it| it.resource_type == ResourceType::Topic.code());
    let covers = |acl: &AclCreation, topic: &str| match acl.resource_pattern_type
        == Pattern::Literal.code()
    {
        true => ["*", topic].contains(&&*acl.resource_name),
        false => topic.starts_with(&*acl.resource_name),
    };
    if let Some(topic) = topics
        .iter()
        .find(|it| !acls.iter().any(|acl| covers(acl, it)))
    {
        return Err(Failure::Rejected(format!(
            "topic {} has no ACL at the source, so a fence could lock out its readers too: first allow the link's user and its consumers to read it",
            shown(topic)
        )));
    }

    let creations = topics
        .iter()
        .map(|it| ottla_admin_client::rules::creation(&fence_of(it)));
    let request = CreateAclsRequest {
        creations: creations.collect(),
    };
    for result in source.call_any(&request).await?.results {
        ClientError::check(
            "fencing the source",
            result.error_code,
            result.error_message.as_deref(),
        )?;
    }
    notice!(
        "ottla: the source now denies writes to {}",
        counted(topics.len(), "topic")
    );
    Ok(())
}

async fn promote(
    args: &Args,
    client: &mut Client,
    options: PromoteOptions,
    mut fenced: Vec<String>,
) -> Result<Outcome, Failure> {
    let (target, deadline, mut has_waited) = (&args.target, Instant::now() + args.wait, false);
    let mut outcome = loop {
        // More topics may get a mirror during the wait.
        if let Some(profile) = args.source_profile.as_ref().filter(|_| has_waited) {
            let topics = target
                .change(client, Action::Promote(options.clone()), true)
                .await?
                .topics;
            if topics != fenced {
                let link = target.status(client).await?;
                fence(
                    &mut target.source(&link.source_cluster, profile).await?,
                    &topics,
                )
                .await?;
                fenced = topics;
            }
        }
        let outcome = target
            .change(client, Action::Promote(options.clone()), false)
            .await?;
        let Some(first) = outcome
            .blockers
            .first()
            .filter(|_| Instant::now() < deadline)
        else {
            break outcome;
        };
        if !std::mem::replace(&mut has_waited, true) {
            notice!(
                "ottla: waiting up to {} s: {}",
                args.wait.as_secs(),
                shown(first)
            );
        }
        sleep(CHECK_INTERVAL).await;
    };
    let is_own_fence = |warning: &str| args.fence && warning.ends_with(FENCE_WARNING);
    outcome.warnings.retain(|it| !is_own_fence(it));
    target.refuse_if_blocked("promote", &outcome, false)?;

    let cancellation =
        |link: &LinkStatus| link.mirrors.iter().find_map(|it| it.cancellation.clone());
    let is_done =
        |link: &LinkStatus| is_promoted(link, options.schemas) || cancellation(link).is_some();
    let link = target
        .follow(
            client,
            ("promotion", &outcome.topics),
            args.wait.max(FOLLOW_TIME_MIN),
            is_done,
        )
        .await?;
    if let Some(why) = cancellation(&link) {
        return Err(Failure::Rejected(format!(
            "the promotion was canceled, and mirroring continues: {}",
            shown(&why)
        )));
    }
    let late = link.mirrors.iter().filter_map(|it| {
        Some(format!(
            "topic {}: {}",
            it.topic,
            it.progress.problem.as_ref()?
        ))
    });
    let warnings = outcome
        .warnings
        .into_iter()
        .chain(link.warnings())
        .chain(late)
        .filter(|it| !is_own_fence(it));
    outcome.warnings = BTreeSet::from_iter(warnings).into_iter().collect();
    Ok(outcome)
}
