//! Writes audit log lines to a file or a topic. A write with an unknown outcome is retried, so
//! lines may be duplicated.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::Config;
use ottla_controller::avoided_brokers::avoided_brokers;
use ottla_protocol::batch::check_client_header;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_replica::{AppendWaitResult, Replica};
use ottla_rpc::calls;
use ottla_security::Security;
use ottla_server::Context;
use ottla_server::configs::default_replication_factor;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::names::{check_name, is_internal};
use ottla_state::metadata::topics::{NewTopic, TopicDefaults};
use tokio::time::{Instant, sleep, timeout};

use crate::error::BrokerError;
use crate::retry::LoggedReason;

const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// How long shutdown waits for queued audit lines to be written.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The destination of the audit log.
pub(super) enum AuditSink {
    File(PathBuf),
    Topic(String),
}

/// Validates the audit log destination like broker startup does, but without creating the file.
pub fn check(config: &Config) -> Result<(), String> {
    match &config.audit.file {
        Some(path) if !path.exists() => {
            let directory = path
                .parent()
                .filter(|it| !it.as_os_str().is_empty())
                .unwrap_or(Path::new("."));
            let may_create = rustix::fs::access(directory, rustix::fs::Access::WRITE_OK);
            may_create.map_err(|error| format!("audit.file: create {}: {error}", path.display()))
        }
        _ => AuditSink::open(config)
            .map(drop)
            .map_err(|error| error.to_string()),
    }
}

impl AuditSink {
    /// Opens the configured audit log destination. Returns `None` if auditing is disabled.
    pub(super) fn open(config: &Config) -> Result<Option<Self>, BrokerError> {
        let refused = |why: String| Err(BrokerError::Security(why));
        match (&config.audit.file, &config.audit.topic) {
            (Some(path), _) => match open(path) {
                Ok(_) => Ok(Some(Self::File(path.clone()))),
                Err(error) => refused(format!("audit.file: open {}: {error}", path.display())),
            },
            (None, Some(name)) if check_name(name).is_err() || is_internal(name) => {
                refused(format!("audit.topic: {name:?} is not a valid topic name"))
            }
            (None, topic) => Ok(topic.clone().map(Self::Topic)),
        }
    }

    /// Writes queued audit lines until the broker stops.
    pub(super) async fn run(self, context: Arc<Context>) {
        let Some(audit) = &context.security.audit else {
            return;
        };
        let mut logged = LoggedReason::default();
        loop {
            let lines = audit.oldest().await;
            let count = lines.len();
            let written = match &self {
                Self::File(path) => write_to_file(path.clone(), lines).await,
                Self::Topic(name) => write_to_topic(&context, name, &lines).await,
            };
            match written {
                Ok(()) => {
                    audit.written(count);
                    logged = LoggedReason::default();
                }
                Err(why) => {
                    if logged.should_log(&why) {
                        tracing::warn!(
                            why,
                            "failed to write audit lines; buffering them in memory"
                        );
                    }
                    sleep(RETRY_BACKOFF).await;
                }
            }
        }
    }
}

/// Waits until all queued audit lines are written, or until the shutdown timeout expires.
pub(super) async fn drain(security: &Security) {
    if let Some(audit) = &security.audit
        && timeout(SHUTDOWN_TIMEOUT, audit.drained()).await.is_err()
    {
        tracing::warn!("failed to write the remaining audit lines before shutdown");
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
}

/// Appends lines to the audit file. The file is reopened on every call, so that it can be rotated
/// by renaming it.
async fn write_to_file(path: PathBuf, lines: Vec<String>) -> Result<(), String> {
    let append = move || {
        let mut file = open(&path)?;
        let before = file.metadata()?;
        // Truncate after a failed write, because a partial line would also corrupt the next line.
        file.write_all((lines.join("\n") + "\n").as_bytes())
            .inspect_err(|_| drop(file.set_len(before.len())))?;
        // Only regular files can be synced, not pipes or terminals.
        if before.is_file() {
            file.sync_data()
        } else {
            Ok(())
        }
    };
    tokio::task::spawn_blocking(append)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

/// Appends lines to partition 0 of the audit topic, creating the topic if necessary.
async fn write_to_topic(context: &Context, name: &str, lines: &[String]) -> Result<(), String> {
    if context.controller.topic_id(name).is_none() {
        create_audit_topic(context, name).await?;
    }
    let id = context
        .controller
        .partition(name, 0)
        .ok_or("the topic was deleted")?;
    context
        .controller
        .wait_served(APPEND_TIMEOUT, || context.leader(id).is_some())
        .await;
    let (leader, _) = context.leader(id).ok_or("the topic has no leader")?;

    let (mut batch, timestamp) = (BatchBuilder::new(Compression::None), context.clock.now().0);
    for line in lines {
        batch.push(&NewRecord {
            timestamp,
            value: Some(line.as_bytes()),
            ..NewRecord::default()
        });
    }

    let is_committed = match context
        .node
        .peers()
        .link(leader)
        .filter(|_| leader != context.broker)
    {
        Some(link) => calls::append_audit(&link, id, batch.build())
            .await
            .map_err(|error| error.to_string())?,
        None => append_local(context.replicas.get(id), batch.build()).await,
    };
    if is_committed {
        Ok(())
    } else {
        Err("the topic is not accepting writes, or is compacted".to_owned())
    }
}

async fn create_audit_topic(context: &Context, name: &str) -> Result<(), String> {
    if context.topics.replication_factor.is_none() {
        context.formation.wait(&context.controller, None).await?;
    }
    let topic = [NewTopic {
        name: name.to_owned(),
        partitions: 1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: Vec::new(),
        id: context.draw_topic_id(),
        start: context.draw_start(),
    }];
    let alive = context.alive();
    let avoided = avoided_brokers(&context.node, &alive);
    let decide = |controller: &ClusterMetadata| {
        if controller.topic(name).is_some() {
            return Ok((Vec::new(), ()));
        }
        let replication_factor = context
            .topics
            .replication_factor
            .unwrap_or_else(|| default_replication_factor(controller));
        let defaults = TopicDefaults {
            partitions: 1,
            replication_factor,
        };
        let decided = controller.decide_create_topics_avoiding(
            &topic,
            defaults,
            &|broker| alive.contains(&broker),
            &avoided,
        );
        decided
            .into_iter()
            .map(|made| made.map(|made| made.record))
            .collect::<Result<Vec<_>, _>>()
            .map(|it| (it, ()))
    };
    context
        .controller
        .change(decide)
        .await
        .map_err(|error| format!("create the topic: {error}"))
}

/// Appends a batch of audit lines to a local replica and returns whether the batch was committed.
/// Audit records have no keys, so compacted topics are rejected.
pub(super) async fn append_local(replica: Option<Arc<Replica>>, batch: Bytes) -> bool {
    let replica = replica.filter(|replica| !replica.coordinates() && !replica.config().compact);
    let (Some(replica), Ok(header)) = (replica, check_client_header(&batch)) else {
        return false;
    };
    let outcome = replica
        .append(batch, header)
        .await
        .outcome(Some(Instant::now() + APPEND_TIMEOUT))
        .await;
    matches!(outcome, AppendWaitResult::Outcome(Ok(_)))
}
