//! Warns if the topic will overwrite the timestamps of input records, or if retention will delete
//! records because of them.

use ottla_client::Client;

/// The topic's timestamp and retention settings. Each field is cleared after its warning, so that
/// the warning is printed once.
#[derive(Debug, Default)]
pub(super) struct TimestampWarnings {
    has_append_time: bool,
    retention_ms: Option<i64>,
}

impl TimestampWarnings {
    /// Reads the topic's settings. A client that is not authorized to read configs gets no
    /// warnings.
    pub(super) async fn of(client: &mut Client, topic: &str) -> Self {
        let configs = client.topic_configs(None, topic).await.unwrap_or_default();
        let value = |name: &str| {
            configs
                .iter()
                .find(|config| config.name == name)?
                .value
                .as_deref()
        };
        let has_append_time = value("message.timestamp.type") == Some("LogAppendTime");
        let expires = !has_append_time
            && value("cleanup.policy").is_some_and(|policy| policy.contains("delete"));
        let retention_ms = value("retention.ms")
            .and_then(|ms| ms.parse().ok())
            .filter(|ms| expires && *ms >= 0);
        Self {
            has_append_time,
            retention_ms,
        }
    }

    pub(super) fn warning(&mut self, line: u64, timestamp: i64, now: i64) -> Option<String> {
        if std::mem::take(&mut self.has_append_time) {
            return Some(
                "the topic has message.timestamp.type=LogAppendTime: the broker overwrites all \
                 timestamps"
                    .to_owned(),
            );
        }
        let retention = self
            .retention_ms
            .take_if(|ms| timestamp >= 0 && timestamp < now.saturating_sub(*ms))?;
        Some(format!(
            "the record in line {line} is older than the topic's retention.ms={retention}, so the \
             broker may delete it immediately: raise retention.ms, or pass --new-timestamps"
        ))
    }
}
