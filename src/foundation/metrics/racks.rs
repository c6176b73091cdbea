//! The bytes that consumers with a rack have fetched.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

/// The label value for a rack that no broker is in.
const OTHER: &str = "other";

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RackLabels {
    client_rack: String,
    local: &'static str,
}

/// The metrics of follower fetching.
#[derive(Debug, Default)]
pub struct RackMetrics {
    fetched: Family<RackLabels, Counter>,
}

impl RackMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_with_unit(
            "rack_fetched",
            "Bytes of record batches sent to consumers that have a rack",
            Unit::Bytes,
            metrics.fetched.clone(),
        );
        // Export the metric from the start.
        metrics.fetched(None, false, 0);
        metrics
    }

    /// Counts bytes sent to a consumer. `rack` must be `None` unless a broker is in that rack, so
    /// that clients cannot create labels. `is_local` is whether this broker is in it.
    pub fn fetched(&self, rack: Option<&str>, is_local: bool, bytes: u64) {
        // The encoder does not escape label values.
        let is_special = |it: char| it == '"' || it == '\\' || it.is_control();
        let labels = RackLabels {
            client_rack: rack.unwrap_or(OTHER).replace(is_special, "_"),
            local: if is_local { "true" } else { "false" },
        };
        self.fetched.get_or_create(&labels).inc_by(bytes);
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text;

    use super::*;

    #[test]
    fn bytes_are_counted_by_rack_with_valid_labels() {
        let mut registry = Registry::default();
        let metrics = RackMetrics::register(&mut registry);
        metrics.fetched(Some("a\"\n"), true, 2);
        metrics.fetched(Some("a\"\n"), true, 3);
        metrics.fetched(None, false, 7);
        let mut output = String::new();
        text::encode(&mut output, &registry).unwrap();
        for line in [
            r#"rack_fetched_bytes_total{client_rack="a__",local="true"} 5"#,
            r#"rack_fetched_bytes_total{client_rack="other",local="false"} 7"#,
        ] {
            assert!(output.contains(line), "{output}");
        }
    }
}
