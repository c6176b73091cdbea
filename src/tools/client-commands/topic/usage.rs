//! The message count, size and rates that `ottla topic list` and `describe` show.

use std::time::Duration;

use ottla_admin_client::activity::{self, TopicActivities, Traffic};
use ottla_client::Client;
use serde_json::Value;

use crate::figures;

/// The figures are optional, so unreachable brokers must not delay the command for long.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the figures of the named topics or of all topics, as far as the brokers report them.
pub(super) async fn fetch(client: &mut Client, names: Option<&[&str]>) -> TopicActivities {
    let fetched = tokio::time::timeout(TIMEOUT, Box::pin(activity::topics(client, names))).await;
    fetched.ok().and_then(Result::ok).unwrap_or_default()
}

/// The figures of one topic. `None` means unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TopicUsage {
    pub(super) messages: Option<u64>,
    pub(super) size_bytes: Option<u64>,
    pub(super) traffic: Option<Traffic>,
}

impl TopicUsage {
    pub(super) fn of(activities: &TopicActivities, name: &str) -> Self {
        let topic = activities.topics.get(name);
        // A total that omits some partitions would be misleading.
        let whole = topic.filter(|it| !it.is_partial);
        Self {
            messages: whole.map(|it| it.messages),
            size_bytes: whole
                .filter(|_| activities.has_sizes)
                .map(|it| it.size_bytes),
            traffic: topic.filter(|_| activities.has_rates).map(|it| it.traffic),
        }
    }

    /// Adds the figures to a topic's JSON object.
    pub(super) fn add_to(&self, mut topic: Value) -> Value {
        topic["messages"] = self.messages.into();
        topic["size_bytes"] = self.size_bytes.into();
        figures::with_rates(topic, self.traffic)
    }
}
