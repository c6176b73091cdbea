//! Finds the leaders of a topic, and follows them.

use super::topic::{NO_LEADER, Route, Topic};
use super::{Caller, Lane};
use crate::access::KAFKA_TIMEOUT;
use crate::fault::{Fault, Result};
use ottla_base::sync::Mutex;
use ottla_client::ClientError;
use ottla_client::partitioner::Partitioner;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::wire::Request;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The shortest time between two lookups of one topic.
const LOOKUP_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// A request that has failed for good.
pub(super) struct Failed {
    pub(super) error: ClientError,
    /// Whether an attempt may have taken effect.
    pub(super) is_uncertain: bool,
}

impl Caller {
    async fn look_up(&self, name: &str) -> Result<Arc<Route>, ClientError> {
        let mut metadata = self
            .metadata(Some(name))
            .await?
            .topics
            .pop()
            .unwrap_or_default();
        let code = match metadata.error_code {
            ErrorCode::NONE | ErrorCode::LEADER_NOT_AVAILABLE if metadata.partitions.is_empty() => {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            }
            code => code,
        };
        ClientError::check(&format!("topic {name}"), code, None)?;
        metadata.partitions.sort_by_key(|it| it.partition_index);
        metadata.name = Some(name.into());
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for partition in &metadata.partitions {
            by_leader
                .entry(partition.leader_id)
                .or_default()
                .push(partition.partition_index);
        }
        Ok(Arc::new(Route {
            by_leader: by_leader
                .into_iter()
                .map(|(leader, led)| (leader, led.into()))
                .collect(),
            partitioner: Partitioner::new(&metadata, None)?,
            metadata,
            looked_up: Instant::now(),
        }))
    }

    /// Looks up a topic. Returns `None` if it does not exist.
    pub(crate) async fn find_topic(&self, name: &str) -> Result<Option<Arc<Topic>>> {
        let route = match self.look_up(name).await {
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                return Ok(None);
            }
            route => route?,
        };
        let known = self.topics.lock().get(name).cloned();
        if let Some(known) = known.filter(|it| it.id == route.metadata.topic_id) {
            *known.route.lock() = route;
            super::note_use(&known.idle_sweeps, true);
            return Ok(Some(known));
        }
        let topic = Arc::new(Topic {
            name: name.to_owned(),
            id: route.metadata.topic_id,
            route: Mutex::new(route),
            lookup: tokio::sync::Mutex::default(),
            checked: Mutex::new(Instant::now()),
            writers: Mutex::default(),
            idle_sweeps: 0.into(),
            is_deleted: false.into(),
        });
        let replaced = self
            .topics
            .lock()
            .insert(name.to_owned(), Arc::clone(&topic));
        drop(replaced);
        Ok(Some(topic))
    }

    /// Replaces a route that has failed or is old, unless that has been done. Fails only for good.
    pub(crate) async fn refresh(
        &self,
        topic: &Topic,
        seen: &Arc<Route>,
    ) -> Result<(), ClientError> {
        let _turn = topic.lookup.lock().await;
        if !Arc::ptr_eq(&topic.route(), seen) {
            return Ok(());
        }
        sleep_until(seen.looked_up + LOOKUP_INTERVAL_MIN).await;
        match self.look_up(&topic.name).await {
            Ok(route) if route.metadata.topic_id == topic.id => {
                *topic.route.lock() = route;
                Ok(())
            }
            Err(error)
                if error.is_transient()
                    && error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) =>
            {
                sleep(LOOKUP_INTERVAL_MIN).await;
                Ok(())
            }
            Err(error) if !error.is_transient() => Err(error),
            _ => {
                topic.is_deleted.store(true, Relaxed);
                ClientError::check(
                    &format!("topic {}", topic.name),
                    ErrorCode::RESOURCE_NOT_FOUND,
                    Some("It has been deleted."),
                )
            }
        }
    }

    /// Sends a request to a partition's leader, and retries until `deadline` while `check` returns a
    /// retriable error.
    pub(super) async fn on_leader<R: Request>(
        &self,
        (topic, partition): (&Topic, i32),
        lane: Lane,
        request: &R,
        deadline: Instant,
        check: impl Fn(&R::Response) -> Result<(), ClientError>,
    ) -> Result<R::Response, Failed> {
        let mut is_uncertain = false;
        loop {
            let route = topic.route();
            let mut was_sent = false;
            let attempt = async {
                let leader = route.leader(partition);
                if leader == NO_LEADER {
                    return Err(ClientError::NoLeader {
                        topic: topic.name.clone(),
                        partition,
                    });
                }
                let channel = self.channel(leader, lane).await?;
                was_sent = true;
                let response = channel.call(request).await?;
                check(&response).map(|()| response)
            };
            let mut error = match attempt.await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let is_unknown_topic = error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            is_uncertain |=
                was_sent && !is_unknown_topic && (error.is_transient() || error.code().is_none());
            if error.is_transient() && Instant::now() < deadline {
                match self.refresh(topic, &route).await {
                    Ok(()) => continue,
                    Err(lasting) => error = lasting,
                }
            }
            return Err(Failed {
                error,
                is_uncertain,
            });
        }
    }

    /// Returns the last stable offset of each partition.
    pub(crate) async fn end_offsets(&self, topic: &Topic) -> Result<BTreeMap<i32, i64>> {
        let deadline = Instant::now() + KAFKA_TIMEOUT;
        let of_partition = async |partition_index| {
            let partitions = vec![ListOffsetsPartition {
                partition_index,
                current_leader_epoch: -1,
                timestamp: -1,
            }];
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: 1,
                topics: vec![ListOffsetsTopic {
                    name: topic.name.as_str().into(),
                    partitions,
                }],
                ..Default::default()
            };
            let first = |it: &ottla_protocol::messages::ListOffsetsResponse| {
                let found = it.topics.first().and_then(|it| it.partitions.first());
                found.map_or((ErrorCode::UNKNOWN_SERVER_ERROR, 0), |it| {
                    (it.error_code, it.offset)
                })
            };
            let what = format!("the offsets of topic {}", topic.name);
            let check = |it: &_| ClientError::check(&what, first(it).0, None);
            let response = self
                .on_leader(
                    (topic, partition_index),
                    Lane::Other,
                    &request,
                    deadline,
                    check,
                )
                .await;
            Ok((
                partition_index,
                first(&response.map_err(|it| Fault::from(it.error))?).1,
            ))
        };
        let mut calls = Vec::new();
        for partition in &topic.route().metadata.partitions {
            calls.push(of_partition(partition.partition_index));
        }
        futures::future::join_all(calls).await.into_iter().collect()
    }
}
