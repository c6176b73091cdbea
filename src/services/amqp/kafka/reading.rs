//! Asks one leader for records: for a queue's consumer or browser, or for a topic's subscriber.

use std::sync::Arc;
use std::time::Duration;

use ottla_client::ClientError;
use ottla_client::reader::{FetchOptions, read_response};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaReceiveRequest;
use ottla_protocol::messages::amqp::{receive_mode, receive_status};
use ottla_protocol::record::Record;
use ottla_protocol::value::Text;
use ottla_protocol::wire::Request;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::{Caller, Lane, Reading, Received, Topic};
use crate::access::KAFKA_TIMEOUT;
use crate::fault::{Fault, Result, condition};

const BROWSE_PAUSE: Duration = Duration::from_millis(20);

/// A request that may wait for records.
pub(crate) struct Poll {
    pub(crate) topic: Arc<Topic>,
    pub(crate) leader: i32,
    pub(crate) wait: Duration,
    /// The leader responds at once when this is ready.
    pub(crate) canceled: oneshot::Receiver<()>,
}

/// The records of one partition, and the offset from which to continue.
pub(crate) struct Fetched {
    pub(crate) partition: i32,
    pub(crate) records: Vec<Record>,
    pub(crate) next_offset: i64,
}

fn unreadable(topic: &Topic, partition: i32, why: &str) -> ClientError {
    ClientError::Refused {
        what: format!("reading partition {partition} of topic {}", topic.name),
        code: ErrorCode::INVALID_RECORD,
        message: Some(why.to_owned()),
    }
}

impl Caller {
    /// Returns `None` if the request was canceled before it was sent. `read` checks the response.
    /// The topic's leaders are looked up again if that may help.
    async fn poll<R: Request, T>(
        &self,
        poll: Poll,
        request: &R,
        read: impl FnOnce(R::Response) -> Result<T, ClientError>,
    ) -> Result<Option<T>, ClientError> {
        let route = poll.topic.route();
        let call = async {
            let channel = Box::pin(self.channel(poll.leader, Lane::Other)).await?;
            let response = channel
                .call_until(request, async { drop(poll.canceled.await) })
                .await?;
            response.map(read).transpose()
        };
        let result = call.await;
        if result.as_ref().is_err_and(ClientError::is_transient) {
            Box::pin(self.refresh(&poll.topic, &route)).await?;
        }
        result
    }

    /// Acquires records.
    pub(crate) async fn receive(
        &self,
        poll: Poll,
        reading: &Reading,
        mut request: OttlaReceiveRequest,
    ) -> Result<Received, ClientError> {
        request.max_wait_ms = poll.wait.as_millis().try_into().unwrap_or(0);
        let received = self
            .poll(poll, &request, |it| reading.decode(&request.member_id, it))
            .await?;
        Ok(received.unwrap_or(Received {
            status: receive_status::MORE,
            ..Received::default()
        }))
    }

    /// Reads committed records. Returns only the partitions that have advanced.
    pub(crate) async fn fetch(
        &self,
        poll: Poll,
        offsets: Vec<(i32, i64)>,
    ) -> Result<Option<Vec<Fetched>>, ClientError> {
        let options = FetchOptions {
            max_bytes: 1 << 20,
            partition_bytes: 256 << 10,
            max_wait: poll.wait,
            reads_committed: true,
        };
        let (topic, leader) = (Arc::clone(&poll.topic), poll.leader.to_string());
        let request = options.request(&topic.route().metadata, offsets.into_iter());
        let read = |response| {
            let (mut all, mut failure) = (Vec::new(), None);
            for reader in read_response(&leader, &request, response) {
                let mut reader = match reader {
                    Ok(reader) => reader,
                    Err(failed) => match failed.out_of_range() {
                        Some(at) => {
                            return Err(unreadable(
                                &topic,
                                at.partition,
                                "Messages were deleted before the subscriber read them.",
                            ));
                        }
                        None => {
                            failure = Some(failed.error);
                            continue;
                        }
                    },
                };
                let (partition, mut records) = (reader.position.partition, Vec::new());
                for batch in reader.by_ref() {
                    let read = batch.and_then(|it| it.records()?.collect::<Result<Vec<_>, _>>());
                    records.extend(read.map_err(|it| unreadable(&topic, partition, &it.problem))?);
                }
                if reader.next_offset() > reader.position.offset {
                    all.push(Fetched {
                        partition,
                        records,
                        next_offset: reader.next_offset(),
                    });
                }
            }
            match failure {
                // It is fetched again, so no partition waits for another to become idle.
                Some(error) => Err(error),
                None => Ok(all),
            }
        };
        self.poll(poll, &request, read).await
    }

    /// Returns the next waiting records of a partition, and whether they are the last.
    pub(crate) async fn browse(
        &self,
        reading: &Reading,
        (partition, offset): (i32, i64),
        max_records: i32,
    ) -> Result<(Received, bool)> {
        let holder = Text::from(self.service.random_id());
        let request = OttlaReceiveRequest {
            partitions: vec![partition],
            offset,
            max_records,
            ..reading.request(&holder, receive_mode::BROWSE)
        };
        let (deadline, what) = (
            Instant::now() + KAFKA_TIMEOUT,
            format!("browsing queue {}", reading.group),
        );
        while Instant::now() < deadline {
            let check = |it: &ottla_protocol::messages::OttlaReceiveResponse| {
                ClientError::check(&what, it.error_code, it.error_message.as_deref())
            };
            let response = self
                .on_leader(
                    (&reading.topic, partition),
                    Lane::Other,
                    &request,
                    deadline,
                    check,
                )
                .await;
            let received = reading.decode(&holder, response.map_err(|it| it.error)?)?;
            match received.status {
                receive_status::BUSY => sleep(BROWSE_PAUSE).await,
                status => return Ok((received, status == receive_status::EMPTY)),
            }
        }
        Err(Fault::new(
            condition::INTERNAL_ERROR,
            "The queue's leader is busy. Browse again.",
        ))
    }

    /// Looks for new partitions in the background, if that is due.
    pub(crate) fn keep_fresh(self: &Arc<Self>, topic: &Arc<Topic>) {
        if let Some(route) = topic.claim_old_route() {
            let (caller, topic) = (Arc::clone(self), Arc::clone(topic));
            self.service
                .spawn(async move { drop(caller.refresh(&topic, &route).await) });
        }
    }
}
