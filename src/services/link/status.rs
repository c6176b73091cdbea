//! Adds up the brokers' reports about a link.

use futures::future::join_all;
use ottla_admin_client::links::{
    LinkStatus, MirrorState, MirrorStatus, Progress, Settings, SyncStatus, counted_offsets,
};
use ottla_base::ids::TopicId;
use ottla_state::links::{Link, MirrorPhase, SchemaSync};

use crate::environment::{Environment, MirroredTopic};
use crate::peers::{self, PeerRequest};
use crate::report::{BrokerReport, show_phase};
use crate::sync::configs::OVERCOMPACTED;
use crate::{local_topics, source_records};

pub(crate) async fn of(environment: &Environment, link: &Link) -> LinkStatus {
    let (topics, controller) = (
        environment.mirrors(&link.name, |_| true),
        environment.context.controller.leader(),
    );
    let brokers = environment.context.alive();
    let reports =
        join_all(brokers.iter().map(|it| {
            peers::call::<BrokerReport>(environment, *it, &link.name, PeerRequest::Report)
        }))
        .await;

    let (mut total, mut syncs) = (BrokerReport::default(), None);
    for (broker, report) in brokers.into_iter().zip(reports) {
        let Ok(report) = report else { continue };
        for (topic, progress) in report.topics {
            total.topics.entry(topic).or_default().add(&progress);
        }
        syncs = syncs.or((controller == Some(broker)).then_some(report.syncs));
    }
    let unknown = SyncStatus {
        problem: Some(
            "its leader does not respond, so nothing is synced; see `ottla cluster status`"
                .to_owned(),
        ),
        ..Default::default()
    };
    let mirrors = topics.into_iter().map(|it| {
        let progress = total.topics.remove(&it.id.to_string()).unwrap_or_default();
        of_mirror(link, it, progress)
    });
    let syncs = syncs.unwrap_or_else(|| [("controller".to_owned(), unknown)].into());
    // A working topics task knows which local topics the source has too.
    let is_syncing = !link.is_paused && syncs.get("topics").is_some_and(|it| it.problem.is_none());
    let mut status = LinkStatus {
        name: link.name.clone(),
        source_cluster: link.source_cluster.clone(),
        is_paused: link.is_paused,
        settings: Settings {
            tenant: Some(&link.namespace)
                .filter(|it| !it.is_empty())
                .map(|it| ottla_base::namespace::tenant_of(it).to_owned()),
            topics: Some(link.topics.clone()),
            exclude: Some(link.excluded.clone()),
            groups: Some(link.groups.clone()),
            rate: Some(link.rate),
            sync_configs: Some(link.syncs_configs),
            sync_offsets: Some(link.syncs_offsets),
            sync_acls: Some(link.syncs_acls),
            sync_schemas: Some(link.schemas() != SchemaSync::Off),
            sync_group_configs: Some(link.syncs_group_configs),
            sync_quotas: Some(link.syncs_quotas),
            expire_offsets: Some(link.expires_offsets),
            offset_wait_seconds: Some(link.offset_wait_seconds),
        },
        mirrors: mirrors.collect(),
        retired: link.retired.clone(),
        shares_schemas: link.shares_schemas,
        may_share_producer_ids: environment.may_share_producer_ids(&link.name),
        first_producer_id: environment.read(|it| it.links().first_producer_id().0),
        syncs,
        unmirrored: Vec::new(),
        listed_time_ms: None,
        local_topics_warning: match is_syncing {
            true => None,
            false => local_topics::warning(environment, link, |_| true),
        },
    };
    let now = environment.now();
    environment.read(|it| source_records::describe(it, &mut status, now));
    add_standing_warnings(&mut status, now);
    status
}

/// Puts them where every client shows them. A task that does not run must not look as if it just had.
fn add_standing_warnings(status: &mut LinkStatus, now: i64) {
    let warnings = status.standing_warnings();
    match (status.syncs.get_mut("topics"), status.listed_time_ms) {
        _ if warnings.is_empty() => {}
        (Some(task), _) => task.warnings.extend(warnings),
        (None, Some(at)) => {
            let (age_ms, problem) = ((now - at).max(0), None);
            let task = SyncStatus {
                age_ms,
                problem,
                warnings,
            };
            status.syncs.insert("topics".to_owned(), task);
        }
        (None, None) => {
            let all = Vec::from_iter(
                warnings
                    .into_iter()
                    .chain(status.local_topics_warning.take()),
            );
            status.local_topics_warning = Some(all.join("; "));
        }
    }
}

pub(crate) fn of_mirror(
    link: &Link,
    MirroredTopic {
        name,
        partitions,
        mirror,
        ..
    }: MirroredTopic,
    mut progress: Progress,
) -> MirrorStatus {
    if let silent @ 1.. = partitions.saturating_sub(progress.partitions) {
        let problem = Some(format!(
            "no leader in this cluster has reported on {silent} of its partitions"
        ));
        progress.add(&Progress {
            state: MirrorState::Waiting,
            problem,
            ..Default::default()
        });
    }
    if mirror.is_overcompacted && mirror.ends.is_empty() {
        progress.add(&Progress {
            state: MirrorState::Stale,
            problem: Some(OVERCOMPACTED.to_owned()),
            ..Default::default()
        });
    }
    show_phase(&mut progress, mirror.phase(), link.is_paused);
    if mirror.late_offsets > 0 && mirror.failover.is_some() {
        progress.problem = Some(format!(
            "the source has at least {} that the link never mirrored; stop its producers, and save those records (in Ottla, with `ottla link reverse`)",
            counted_offsets(mirror.late_offsets)
        ));
    } else if mirror.late_offsets > 0 {
        progress.problem = Some(format!(
            "a producer wrote {} at the source after the promotion, which the link does not mirror; move that producer, and copy its records",
            counted_offsets(mirror.late_offsets)
        ));
    }
    let is_decided = matches!(
        mirror.phase(),
        MirrorPhase::Promoting | MirrorPhase::Promoted
    );
    let failover = mirror.failover.unwrap_or_default().partitions;
    let reversal = mirror.reversal.unwrap_or_default();
    MirrorStatus {
        topic: name,
        source_topic_id: TopicId(mirror.source_topic.try_into().unwrap_or_default()).to_string(),
        promoted_time_ms: if is_decided { mirror.promoted_time } else { 0 },
        is_left_out: false,
        promoted_epoch: mirror.promoted_term,
        is_incomplete: mirror.allows_incomplete
            || mirror.is_overcompacted
            || failover.iter().any(|it| it.is_incomplete),
        keeps_local_offsets: mirror.keeps_local_offsets,
        is_source_reversed: mirror.is_source_reversed,
        failover,
        separated_time_ms: reversal.separated_at,
        unmirrored: reversal
            .partitions
            .iter()
            .map(|it| it.unmirrored_from..it.end)
            .collect(),
        progress: Progress {
            partitions,
            ..progress
        },
        promoted_at: mirror.ends,
        late_offsets: mirror.late_offsets,
        cancellation: Some(mirror.cancellation).filter(|it| !it.is_empty()),
    }
}
