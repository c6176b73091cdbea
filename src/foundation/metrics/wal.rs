//! What the write-ahead log writes to the disk.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

/// The metrics of the write-ahead log's files.
#[derive(Debug)]
pub struct WalMetrics {
    /// The bytes of log entries.
    pub record_bytes: Counter,
    /// The bytes of frame headers and file headers.
    pub header_bytes: Counter,
    /// The bytes that align frames to blocks.
    pub padding_bytes: Counter,
    /// The bytes of zeros that extended or erased a file.
    pub zero_bytes: Counter,
    /// The flushes for which there was no space.
    pub fallbacks: Counter,
}

impl WalMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let registry = registry.sub_registry_with_prefix("wal");
        let written = Family::<[(&str, &str); 1], Counter>::default();
        let help = "Bytes written to the write-ahead log, by kind";
        registry.register_with_unit("written", help, Unit::Bytes, written.clone());
        let bytes_of = |kind| written.get_or_create(&[("kind", kind)]).clone();
        let help = "Flushes that synced their segment because the write-ahead log was full";
        Self {
            record_bytes: bytes_of("records"),
            header_bytes: bytes_of("headers"),
            padding_bytes: bytes_of("padding"),
            zero_bytes: bytes_of("zeros"),
            fallbacks: crate::counter(registry, "fallbacks", help),
        }
    }
}
