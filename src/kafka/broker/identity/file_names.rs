//! The names of the top-level files that other modules keep in the data directory.

pub(crate) const FAILURE_TIMEOUT: &str = "failure-timeout";
pub(crate) const LONG_LEASES: &str = "long-leases";
pub(crate) const PAGE_CACHE_TOPICS: &str = "page-cache-topics";
pub(crate) const FORKED: &str = "forked";

/// The files whose directory entries are renewed after a failed sync.
pub(super) const ALL: [&str; 4] = [FAILURE_TIMEOUT, LONG_LEASES, PAGE_CACHE_TOPICS, FORKED];
