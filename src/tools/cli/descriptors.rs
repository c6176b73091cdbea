//! Divides the open file limit among client connections, log files and inter-broker connections.

use ottla_log::disk::mmap::files_max;

/// The file descriptors that every broker reserves for listeners, directories and inter-broker
/// connections. The reserve is capped at a quarter of the limit.
const SPARE_DESCRIPTORS: u64 = 256;
/// The largest reserve of a broker in a cluster, which otherwise is an eighth of the limit. A peer
/// needs up to 27 descriptors: nine inbound connections, and nine outbound ones with two each.
const PEER_DESCRIPTORS_MAX: u64 = 16_384;
/// A lower limit is too low for a large cluster anyway, so its descriptors go to clients.
const PEER_RESERVE_FROM: u64 = 8192;
/// Client connections never reduce the cache of open log files below this size.
const CACHED_FILES_MIN: u64 = 1024;

/// The file descriptors of a broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DescriptorBudget {
    /// The open file limit.
    pub(crate) limit: u64,
    /// Whether the broker opens its inter-broker port.
    pub(crate) has_peers: bool,
}

impl DescriptorBudget {
    /// Returns the largest number of client connections that fit.
    pub(crate) fn connections_max(self) -> u32 {
        let log_files = log_descriptors((self.limit / 4).min(CACHED_FILES_MIN));
        let left = self.unreserved().saturating_sub(log_files);
        u32::try_from(left.max(1)).unwrap_or(u32::MAX)
    }

    /// Returns the size of the cache of open log files: `wanted`, or less if `connections` client
    /// connections need the descriptors.
    pub(crate) fn cached_files(self, wanted: usize, connections: u32) -> usize {
        let left = self.unreserved().saturating_sub(connections.into());
        let fits = |cached: &usize| log_descriptors(*cached as u64) <= left;
        (0..=wanted).rev().find(fits).unwrap_or(0)
    }

    /// Returns the descriptors that client connections and log files share.
    fn unreserved(self) -> u64 {
        let spare = (self.limit / 4).min(SPARE_DESCRIPTORS);
        if self.has_peers && self.limit >= PEER_RESERVE_FROM {
            self.limit - (self.limit / 8).clamp(spare, PEER_DESCRIPTORS_MAX)
        } else {
            self.limit - spare
        }
    }
}

/// Returns the maximum number of descriptors that log files use with a cache of this size.
fn log_descriptors(cached_files: u64) -> u64 {
    files_max(usize::try_from(cached_files).unwrap_or(usize::MAX)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_log_files_and_the_reserve_fit_within_the_limit() {
        for limit in [100, 1024, 4096, 20_000, 65_536] {
            for has_peers in [false, true] {
                let budget = DescriptorBudget { limit, has_peers };
                let connections = budget.connections_max();
                let cached = budget.cached_files(usize::try_from(limit / 4).unwrap(), connections);
                assert!(u64::from(connections) > limit / 8, "{budget:?}");
                assert!(
                    cached as u64 >= (limit / 4).min(CACHED_FILES_MIN),
                    "{budget:?}"
                );
                let used = u64::from(connections) + log_descriptors(cached as u64);
                let reserve = match has_peers && limit >= PEER_RESERVE_FROM {
                    true => limit / 8,
                    false => 1,
                };
                assert!(used + reserve <= limit, "{budget:?}");
            }
        }
    }

    #[test]
    fn the_log_file_cache_shrinks_only_if_connections_need_its_descriptors() {
        let (limit, wanted) = (20_000, 5000);
        let [single, clustered] =
            [false, true].map(|has_peers| DescriptorBudget { limit, has_peers });
        assert_eq!(single.cached_files(wanted, 10_000), wanted);
        assert!(single.cached_files(wanted, 15_000) < wanted);
        assert!(clustered.connections_max() > 15_000);
    }
}
