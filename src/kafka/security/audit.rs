//! Queues audit log lines between the requests that produce them and the task that writes them.
//! Requests never wait for the writer.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chrono::{DateTime, SecondsFormat};
use ottla_base::clock::Clock;
use ottla_base::ids::Timestamp;
use ottla_config::Config;
use ottla_metrics::SecurityMetrics;
use ottla_state::access::NAME_BYTES_MAX;
use serde::Serialize;
use tokio::sync::watch;

/// The queue size limit for events that any client can cause. Administrative changes have the
/// higher limit below.
const QUEUED_BYTES_MAX: usize = 16 << 20;
const QUEUED_WITH_CHANGES_BYTES_MAX: usize = 64 << 20;
/// The maximum number of bytes written at a time. This fits within a topic's default maximum batch
/// size.
const BATCH_BYTES: usize = 512 << 10;

/// An audit event for a client action. Empty fields are omitted from the JSON.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Event<'a> {
    /// The event type: `login`, `access` or `change`.
    pub event: &'static str,
    /// Whether the action was allowed.
    pub allowed: bool,
    /// The client's principal. For a failed login, the principal that the client claimed.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub principal: &'a str,
    /// The client's address.
    pub address: Option<SocketAddr>,
    /// The listener's name.
    pub listener: &'a str,
    /// The client id from the request header.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub client_id: &'a str,
    /// The name of the request's API.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub api: &'a str,
    /// The operation that was checked.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub operation: &'a str,
    /// The type of the resource that was accessed.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub resource_type: &'a str,
    /// The name of the resource that was accessed.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub resource: &'a str,
    /// For a login, the mechanism and any failure reason. For a change, a description of the
    /// change.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub detail: &'a str,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    broker: i32,
    #[serde(flatten)]
    event: Event<'a>,
}

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<String>,
    bytes: usize,
}

/// The queue of audit log lines that are not written yet.
pub struct Audit {
    broker: i32,
    sample: u64,
    accesses: AtomicU64,
    queue: watch::Sender<Queue>,
    clock: Arc<dyn Clock>,
    metrics: SecurityMetrics,
}

impl Audit {
    pub(super) fn new(
        config: &Config,
        clock: &Arc<dyn Clock>,
        metrics: &SecurityMetrics,
    ) -> Option<Self> {
        (config.audit.file.is_some() || config.audit.topic.is_some()).then(|| Self {
            broker: config.broker.id.0,
            sample: config.audit.sample.into(),
            accesses: AtomicU64::new(0),
            queue: watch::Sender::default(),
            clock: Arc::clone(clock),
            metrics: metrics.clone(),
        })
    }

    /// Counts an allowed data access and returns whether it is sampled for the audit log.
    #[must_use]
    pub fn is_sampled(&self) -> bool {
        // Hash the counter, so that a client with a periodic request pattern cannot have one of its
        // requests always skipped.
        let number = self
            .accesses
            .fetch_add(1, Ordering::Relaxed)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        u64::MAX
            .checked_div(self.sample)
            .is_some_and(|share| number <= share)
    }

    /// Queues a line for `event`, or drops it if the queue is full. Administrative changes have a
    /// higher queue limit than other events.
    pub fn record(&self, mut event: Event<'_>, is_change: bool) {
        let limit = if is_change {
            QUEUED_WITH_CHANGES_BYTES_MAX
        } else {
            QUEUED_BYTES_MAX
        };
        if self.queue.borrow().bytes >= limit {
            self.metrics.audit_dropped.inc();
            return;
        }

        for text in [
            &mut event.principal,
            &mut event.client_id,
            &mut event.resource,
        ] {
            *text = &text[..text.floor_char_boundary(NAME_BYTES_MAX)];
        }
        event.detail = &event.detail[..event.detail.floor_char_boundary(8 * NAME_BYTES_MAX)];
        let line = Line {
            time: rfc_3339(self.clock.now()),
            broker: self.broker,
            event,
        };
        let line =
            serde_json::to_string(&line).expect("an audit event contains only strings and numbers");
        self.queue.send_modify(|queue| {
            queue.bytes += line.len();
            queue.lines.push_back(line);
        });
    }

    /// Waits until the queue is not empty and returns a batch of the oldest lines. The lines stay
    /// queued until they are [marked as written](Audit::written).
    pub async fn oldest(&self) -> Vec<String> {
        let mut queue = self.queue.subscribe();
        let Ok(queue) = queue.wait_for(|queue| !queue.lines.is_empty()).await else {
            return Vec::new();
        };
        let mut bytes = 0;
        let fits = |line: &&String| {
            bytes += line.len();
            bytes <= BATCH_BYTES
        };
        queue.lines.iter().take_while(fits).cloned().collect()
    }

    /// Removes the oldest `lines` lines from the queue after they have been written.
    pub fn written(&self, lines: usize) {
        self.queue.send_modify(|queue| {
            queue.bytes -= queue
                .lines
                .drain(..lines)
                .map(|line| line.len())
                .sum::<usize>()
        });
        self.metrics.audit_written.inc_by(lines as u64);
    }

    /// Waits until the queue is empty.
    pub async fn drained(&self) {
        drop(
            self.queue
                .subscribe()
                .wait_for(|queue| queue.lines.is_empty())
                .await,
        );
    }
}

/// Formats a timestamp as RFC 3339 in UTC, with millisecond precision.
pub fn rfc_3339(time: Timestamp) -> String {
    let at = DateTime::from_timestamp_millis(time.0).unwrap_or_default();
    at.to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use ottla_base::clock::SystemClock;

    use super::*;

    #[tokio::test]
    async fn a_flood_of_denials_is_bounded_and_leaves_queue_capacity_for_change_events() {
        let (mut config, metrics) = (Config::default(), SecurityMetrics::default());
        config.audit.topic = Some("audit".to_owned());
        let audit = Audit::new(&config, &(Arc::new(SystemClock) as _), &metrics).unwrap();
        let name = "\n".repeat(1 << 20);
        while metrics.audit_dropped.get() == 0 {
            audit.record(
                Event {
                    event: "access",
                    resource: &name,
                    client_id: &name,
                    ..Event::default()
                },
                false,
            );
        }
        audit.record(
            Event {
                event: "change",
                ..Event::default()
            },
            true,
        );
        assert!(
            audit
                .queue
                .borrow()
                .lines
                .back()
                .unwrap()
                .contains("change")
        );
        let oldest = audit.oldest().await;
        assert!(
            !oldest.is_empty()
                && oldest
                    .iter()
                    .all(|line| !line.contains('\n') && line.len() < 5000)
        );
        let sampled = (0..100_000).filter(|_| audit.is_sampled()).count();
        assert!((95..=105).contains(&sampled), "{sampled}");
        assert_eq!(
            rfc_3339(Timestamp(1_709_210_096_007)),
            "2024-02-29T12:34:56.007Z"
        );
    }
}
