//! Converts broker heartbeats and their responses to and from the wire format.

use ottla_base::ids::{BrokerId, PartitionId};

use super::proto::{self, broker_update};
use super::wire::{self, Malformed};
use crate::liveness::{
    AcceptedDelta, BrokerHealth, BrokerStatus, BrokerUpdate, ClaimsDelta, ClaimsPosition,
    DirectoryAck, DirectoryUpdate, Heartbeat, HeartbeatExtension, HeartbeatResponse, Pace, Relay,
    ResponseExtension, Timing,
};

const fn pace(is_slow: bool) -> Pace {
    if is_slow { Pace::Slow } else { Pace::Fast }
}

fn put_groups(groups: Vec<PartitionId>) -> Vec<proto::Group> {
    groups.into_iter().map(wire::put_group).collect()
}

fn groups(groups: &[proto::Group]) -> Result<Vec<PartitionId>, Malformed> {
    groups.iter().map(wire::group).collect()
}

fn put_health(it: BrokerHealth) -> Option<proto::BrokerHealth> {
    (it != BrokerHealth::default()).then_some(proto::BrokerHealth {
        is_stopping: it.is_stopping,
        is_disk_slow: it.is_disk_slow,
        is_disk_stalled: it.is_disk_stalled,
        has_poor_links: it.has_poor_links,
        is_disk_full: it.is_disk_full,
        disk_used_percent: it.disk_used_percent.into(),
    })
}

fn health(wire: Option<proto::BrokerHealth>) -> BrokerHealth {
    let it = wire.unwrap_or_default();
    BrokerHealth {
        is_stopping: it.is_stopping,
        is_disk_slow: it.is_disk_slow,
        is_disk_stalled: it.is_disk_stalled,
        has_poor_links: it.has_poor_links,
        is_disk_full: it.is_disk_full,
        disk_used_percent: it.disk_used_percent.try_into().unwrap_or(100),
    }
}

pub(crate) fn put_heartbeat(from: BrokerId, heartbeat: Heartbeat) -> proto::BeatRequest {
    let it = heartbeat.extension;
    let extension = Some(proto::BeatExtension {
        is_slow: it.pace == Pace::Slow,
        wants_heartbeats: it.wants_heartbeats,
        accepted_version: it.accepted_version,
        health: put_health(it.health),
        is_link_poor: it.is_link_poor,
        wants_claims: it.wants_claims,
        extra_timeout_ms: it.timing.extra_ms,
        padding: bytes::Bytes::new(),
        directory: it.directory.map(|directory| proto::DirectoryUpdate {
            sequence: directory.sequence,
            wants_positions: directory.wants_positions,
            brokers: directory.brokers.into_iter().map(put_broker).collect(),
        }),
    });
    proto::BeatRequest {
        extension,
        ..wire::put_beat(from, heartbeat.base)
    }
}

fn put_broker(update: BrokerUpdate) -> proto::BrokerUpdate {
    let status = match update.status {
        BrokerStatus::Down => broker_update::Status::Down,
        BrokerStatus::Disconnected => broker_update::Status::Disconnected,
        BrokerStatus::Alive => broker_update::Status::Alive,
    };
    let claims = update.claims.map(|(boot, delta)| proto::ClaimChanges {
        boot,
        since: delta.since,
        version: delta.version,
        claimed: wire::put_claims(delta.claimed),
        withdrawn: put_groups(delta.withdrawn),
        behind: wire::put_lagging(delta.behind),
    });
    proto::BrokerUpdate {
        broker: update.broker.0,
        status: status.into(),
        health: put_health(update.health),
        claims,
    }
}

pub(crate) fn heartbeat(
    mut request: proto::BeatRequest,
) -> Result<(BrokerId, Heartbeat), Malformed> {
    // A broker of release 0.4.0 sends no extension until it has read its cluster version.
    let it = request
        .extension
        .take()
        .unwrap_or_else(|| proto::BeatExtension {
            wants_heartbeats: true,
            ..Default::default()
        });
    let extension = HeartbeatExtension {
        pace: pace(it.is_slow),
        wants_heartbeats: it.wants_heartbeats,
        accepted_version: it.accepted_version,
        health: health(it.health),
        is_link_poor: it.is_link_poor,
        wants_claims: it.wants_claims,
        timing: Timing {
            extra_ms: it.extra_timeout_ms,
        },
        directory: it.directory.map(directory).transpose()?,
    };
    let (from, base) = wire::beat(request)?;
    Ok((from, Heartbeat { base, extension }))
}

fn directory(update: proto::DirectoryUpdate) -> Result<DirectoryUpdate, Malformed> {
    Ok(DirectoryUpdate {
        sequence: update.sequence,
        wants_positions: update.wants_positions,
        brokers: update
            .brokers
            .into_iter()
            .map(broker)
            .collect::<Result<_, _>>()?,
    })
}

fn broker(update: proto::BrokerUpdate) -> Result<BrokerUpdate, Malformed> {
    let status = match update.status() {
        broker_update::Status::Down => BrokerStatus::Down,
        broker_update::Status::Disconnected => BrokerStatus::Disconnected,
        broker_update::Status::Alive => BrokerStatus::Alive,
        broker_update::Status::Unspecified => return Err(Malformed("unknown broker status")),
    };
    let claims = update.claims.map(|it| {
        let delta = ClaimsDelta {
            since: it.since,
            version: it.version,
            claimed: wire::claims(&it.claimed)?,
            withdrawn: groups(&it.withdrawn)?,
            behind: wire::lagging(&it.behind)?,
        };
        Ok((it.boot, delta))
    });
    Ok(BrokerUpdate {
        broker: BrokerId(update.broker),
        status,
        claims: claims.transpose()?,
        health: health(update.health),
    })
}

pub(crate) fn put_response(response: HeartbeatResponse) -> proto::BeatReply {
    let position = |(broker, it): (BrokerId, ClaimsPosition)| proto::ClaimsPosition {
        broker: broker.0,
        boot: it.boot,
        version: it.version,
    };
    let it = response.extension;
    let extension = Some(proto::BeatReplyExtension {
        is_slow: it.pace == Pace::Slow,
        extra_timeout_ms: it.timing.extra_ms,
        claims: it.claims.map(|it| proto::Relay {
            broker: it.broker.0,
            claimed: wire::put_claims(it.claimed),
        }),
        accepted_since: it.accepted.since,
        accepted_version: it.accepted.version,
        accepted: put_groups(it.accepted.added),
        no_longer_accepted: put_groups(it.accepted.removed),
        directory: it.directory.map(|ack| proto::DirectoryAck {
            sequence: ack.sequence,
            is_complete: ack.is_complete,
            positions: ack.positions.into_iter().map(position).collect(),
        }),
    });
    proto::BeatReply {
        extension,
        ..wire::put_ack(response.base)
    }
}

/// Returns `None` for the reply to an outdated heartbeat, which reports only on clocks and directories.
pub(crate) fn response(reply: proto::BeatReply) -> Result<Option<HeartbeatResponse>, Malformed> {
    let position = |it: proto::ClaimsPosition| {
        let (boot, version) = (it.boot, it.version);
        (BrokerId(it.broker), ClaimsPosition { boot, version })
    };
    let base = wire::ack(&reply);
    let Some(it) = reply.extension else {
        return Ok(None);
    };
    let relay = |it: proto::Relay| {
        wire::claims(&it.claimed).map(|claimed| Relay {
            broker: BrokerId(it.broker),
            claimed,
        })
    };
    let extension = ResponseExtension {
        timing: Timing {
            extra_ms: it.extra_timeout_ms,
        },
        claims: it.claims.map(relay).transpose()?,
        pace: pace(it.is_slow),
        accepted: AcceptedDelta {
            since: it.accepted_since,
            version: it.accepted_version,
            added: groups(&it.accepted)?,
            removed: groups(&it.no_longer_accepted)?,
        },
        directory: it.directory.map(|ack| DirectoryAck {
            sequence: ack.sequence,
            is_complete: ack.is_complete,
            positions: ack.positions.into_iter().map(position).collect(),
        }),
    };
    Ok(Some(HeartbeatResponse { base, extension }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reply_to_an_outdated_heartbeat_is_not_malformed() {
        let reply = proto::BeatReply {
            time_ms: Some(1),
            ..Default::default()
        };
        assert!(matches!(response(reply), Ok(None)));
    }
}
