//! The settings of share groups.

/// The `[queues]` section: limits on share groups, and bounds on group configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queues {
    /// The shortest `share.record.lock.duration.ms` that a group may set.
    pub lock_duration_min_ms: u32,
    /// The longest `share.record.lock.duration.ms` that a group may set.
    pub lock_duration_max_ms: u32,
    /// The highest `share.delivery.count.limit` that a group may set.
    pub delivery_count_max: u32,
    /// The highest `share.partition.max.record.locks` that a group may set.
    pub record_locks_max: u32,
    /// The shortest session timeout that a share group or consumer group may set in its configs.
    pub session_timeout_min_ms: u32,
    /// The longest session timeout that a share group or consumer group may set in its configs.
    pub session_timeout_max_ms: u32,
    /// The shortest heartbeat interval that a share group or consumer group may set in its configs.
    pub heartbeat_interval_min_ms: u32,
    /// The longest heartbeat interval that a share group or consumer group may set in its configs.
    pub heartbeat_interval_max_ms: u32,
    /// The maximum number of members in a share group.
    pub members: u32,
    /// The maximum number of share sessions on this broker. Each member has one.
    pub sessions: u32,
    /// The maximum number of scheduled, backed-off or key-blocked records that this broker tracks.
    pub waiting_records: u32,
    /// How long a graceful stop or a leadership transfer waits for workers to finish their records.
    pub drain_timeout_ms: u32,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            lock_duration_min_ms: 15_000,
            lock_duration_max_ms: 60_000,
            delivery_count_max: 10,
            record_locks_max: 4_000,
            session_timeout_min_ms: 45_000,
            session_timeout_max_ms: 60_000,
            heartbeat_interval_min_ms: 5_000,
            heartbeat_interval_max_ms: 15_000,
            members: 200,
            sessions: 2_000,
            waiting_records: 5_000_000,
            drain_timeout_ms: 30_000,
        }
    }
}

impl Queues {
    /// Returns the keys whose maximum is below their minimum, each with a message.
    pub(super) fn empty_ranges(&self) -> impl Iterator<Item = (&'static str, String)> {
        let ranges = [
            (
                "queues.lock_duration_max_ms",
                self.lock_duration_min_ms,
                self.lock_duration_max_ms,
            ),
            (
                "queues.session_timeout_max_ms",
                self.session_timeout_min_ms,
                self.session_timeout_max_ms,
            ),
            (
                "queues.heartbeat_interval_max_ms",
                self.heartbeat_interval_min_ms,
                self.heartbeat_interval_max_ms,
            ),
        ];
        let empty = ranges.into_iter().filter(|(_, least, most)| most < least);
        empty.map(|(key, least, most)| {
            let minimum = key.replace("_max_", "_min_");
            (
                key,
                format!("{most} is less than {minimum}, {least}: no group could set a value"),
            )
        })
    }
}
