//! Selects and changes the kind of a partition's archive.

use ottla_base::ids::Offset;
use ottla_controller::handle::Unavailable;
use ottla_state::archive::{ArchiveCommand, ArchiveKind, ArchiveState, Beginning};
use ottla_state::metadata::CoordinatorKind;
use ottla_state::partition::Command;
use ottla_state::topic_config::TopicConfig;

use crate::error::ArchiveError;
use crate::leader::Leader;

/// Returns the kind of archive that a partition should have.
pub(crate) fn wanted_kind(
    leader: &Leader<'_>,
    state: &ArchiveState,
    config: &TopicConfig,
) -> ArchiveKind {
    let (replica, environment) = (&leader.replica, leader.environment);
    // Replicas' files differ as long as compacted segments are readable.
    let has_cleaned = replica.cleaning().upto > replica.log_start();
    let kind = if replica.coordinates() {
        let name = environment.controller.topic_name(replica.id().topic);
        match name.as_deref().and_then(CoordinatorKind::of_topic) {
            Some(CoordinatorKind::Group) => ArchiveKind::Offsets,
            _ => ArchiveKind::None,
        }
    } else if config.tiering.is_enabled && !has_cleaned {
        return ArchiveKind::Tiered;
    } else if config.tiering.is_enabled || (config.compact && config.is_backed_up) {
        ArchiveKind::Compacted
    } else {
        ArchiveKind::None
    };
    // A backup starts with the first record, in a cluster that owns a prefix.
    // After an incomplete restore, a new head says that the partition is meant to be empty.
    let has_lost = || {
        environment
            .controller
            .read(|it| it.storage().history().loss(replica.id()).is_some())
    };
    let may_begin = (replica.watermarks().high_watermark > Offset(0) || has_lost())
        && environment.bucket().is_ok()
        && environment
            .controller
            .read(|it| it.storage().claim().is_some());
    let is_copied = environment
        .controller
        .read(|it| it.storage().pending_copy_of(replica.id()).is_some());
    match state.kind() == kind || may_begin || is_copied {
        true => kind,
        false => ArchiveKind::None,
    }
}

/// Changes the kind of archive. That discards the old one, so the configs must not be stale.
pub(crate) async fn begin(leader: &Leader<'_>, kind: ArchiveKind) -> Result<(), ArchiveError> {
    let (controller, (state, _)) = (&leader.environment.controller, leader.state());
    if state.kind() != ArchiveKind::None {
        if !controller.catch_up().await {
            return Err(Unavailable.into());
        }
        let config = controller.read(|metadata| {
            let topic = metadata.topic_by_id(leader.replica.id().topic)?;
            Some(controller.topic_config(metadata, &topic.configs))
        });
        if config.is_none_or(|config| wanted_kind(leader, &state, &config) != kind) {
            return Err(ArchiveError::Other(
                "the topic's configs are changing".to_owned(),
            ));
        }
    }
    let first_local = leader.replica.log().local_log_start_offset();
    if state.kind() == ArchiveKind::Tiered && first_local.0 > state.local_start {
        // The manifest has a gap, whose records would otherwise be in neither tier.
        leader
            .commit_command(&Command::LogStart(first_local))
            .await?;
    }
    let (kind, at) = (kind.into(), leader.now());
    leader
        .commit(ArchiveCommand::Begin(Beginning { kind, at }))
        .await
}
