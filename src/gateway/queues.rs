//! Receiving and acknowledging the records of a share group.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use axum::response::Response;
use ottla_client::{Acknowledge, AcquiredRecord, Client, ClientError, ShareConsumer};
use ottla_net::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaAcknowledgeRequest;
use ottla_protocol::messages::admin::Delivery;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::{ApiError, ApiResult, BAD_REQUEST, CONFLICT, KAFKA_ERROR};
use crate::pool::{Lease, Pooled};
use crate::render::{self, Decoder};
use crate::request::{Request, check_group, check_topic, json_response, reply, reserved};
use crate::topics;

const LIMIT_MAX: i64 = 500;
const RECEIPTS_MAX: usize = 1_000;

/// Closing a consumer releases its records, so it stays open for as long as it holds any.
impl Pooled for ShareConsumer {
    fn is_needed(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(self.holds_records())
    }
}

/// Identifies a delivered record and the share session that holds it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Receipt<'a> {
    topic: &'a str,
    partition: i32,
    member: &'a str,
    offset: i64,
    deliveries: i16,
}

impl<'a> Receipt<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let [topic, partition, offset, deliveries, member] =
            text.splitn(6, ':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let (partition, offset) = (partition.parse().ok()?, offset.parse().ok()?);
        let is_valid = partition >= 0
            && (0..i64::MAX).contains(&offset)
            && member.len() == 32
            && check_topic(topic).is_ok();
        is_valid.then_some(Self {
            topic,
            partition,
            member,
            offset,
            deliveries: deliveries.parse().ok()?,
        })
    }
}

impl std::fmt::Display for Receipt<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}:{}:{}:{}:{}",
            self.topic, self.partition, self.offset, self.deliveries, self.member
        )
    }
}

pub(crate) async fn receive(request: &Request, group: &str, topic: &str) -> ApiResult<Response> {
    request.accept_parameters(&["limit", "wait_ms", "decode"])?;
    let (limit, decodes) = (
        request.number("limit", 1..=LIMIT_MAX)?.unwrap_or(1),
        request.flag("decode")?,
    );
    let deadline = Instant::now() + request.wait()?;
    let purpose = format!("{}:{}", check_topic(topic)?, check_group(group)?);
    let open = |mut client| async move {
        topics::metadata(&mut client, topic).await?;
        let member = format!("{:032x}", rand::random::<u128>());
        let mut consumer = ShareConsumer::join(client, group, topic, member).await?;
        consumer.detach().await?;
        Ok(consumer)
    };
    let mut consumer: Lease<ShareConsumer> = request
        .pool
        .lease(request.caller.as_ref(), &purpose, open)
        .await?;

    // The consumer may hold the records of earlier requests. Dropping it in the middle of a fetch,
    // when the client disconnects, would release those.
    let (respond, response) = oneshot::channel();
    let (topic, stopping, limits) = (
        topic.to_owned(),
        request.stopping.clone(),
        Arc::clone(&request.limits),
    );
    let long_use = consumer.begin_long_use()?;
    tokio::spawn(async move {
        let records = loop {
            match consumer.poll(limit).await {
                Ok(none)
                    if none.is_empty()
                        && Instant::now() < deadline
                        && !respond.is_closed()
                        && !*stopping.borrow() => {}
                Ok(records) => break records,
                Err(error) => {
                    if consumer.pin.is_some() {
                        consumer.give_back();
                    }
                    return drop(respond.send(Err(error.into())));
                }
            }
        };
        let rendered = format_records(&mut consumer, &topic, &records, decodes).await;
        let rendered = rendered.and_then(|body| reserved(&limits, body));
        if rendered.is_err() || respond.is_closed() {
            drop(consumer.acknowledge(&records, Acknowledge::Release).await);
        } else if !records.is_empty() {
            consumer.pin = Some(long_use);
        }
        consumer.give_back();
        drop(respond.send(rendered));
    });
    let failed = |_| {
        ApiError::new(
            KAFKA_ERROR,
            "The request failed unexpectedly. See the broker's log.",
        )
    };
    Ok(json_response(response.await.map_err(failed)??))
}

async fn format_records(
    consumer: &mut Lease<ShareConsumer>,
    topic: &str,
    records: &[AcquiredRecord],
    decodes: bool,
) -> ApiResult<String> {
    let (schemas, began) = (consumer.schemas.clone(), Instant::now());
    let mut out = format!(
        r#"{{"lock_ms":{},"records":["#,
        consumer.lock_duration().as_millis()
    );
    for (index, it) in records.iter().enumerate() {
        let receipt = Receipt {
            topic,
            partition: it.partition,
            member: consumer.member_id(),
            offset: it.record.offset,
            deliveries: it.deliveries,
        };
        out.extend((index > 0).then_some(','));
        let _ = write!(
            out,
            r#"{{"receipt":"{receipt}","deliveries":{},"#,
            it.deliveries
        );
        let decoder = Decoder {
            client: consumer.client(),
            schemas: &schemas,
            topic,
            began,
        };
        render::members(
            &mut out,
            it.partition,
            &it.record,
            decodes.then_some(decoder),
        )
        .await?;
        out.push('}');
    }
    Ok(out + "]}")
}

/// Acknowledges receipts of one partition and one session, at the partition's leader.
async fn acknowledge(
    client: &mut Client,
    group: &str,
    topic: &MetadataResponseTopic,
    receipts: &[&Receipt<'_>],
    how: Acknowledge,
) -> ApiResult<()> {
    let batch = |it: &&Receipt<'_>| Delivery {
        offset: it.offset,
        delivery_count: it.deliveries,
    };
    let request = OttlaAcknowledgeRequest {
        group_id: group.into(),
        member_id: receipts[0].member.into(),
        topic_id: topic.topic_id,
        partition_index: receipts[0].partition,
        acknowledge_type: how as i8,
        deliveries: receipts.iter().map(batch).collect(),
        ..Default::default()
    };
    let leaders = ottla_client::group_by_leader(topic, &[request.partition_index])?;
    let response = client
        .call_broker(leaders.into_keys().next().unwrap_or(-1), &request)
        .await?;
    match response.error_code {
        ErrorCode::INVALID_RECORD_STATE
        | ErrorCode::SHARE_SESSION_NOT_FOUND
        | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Err(ApiError::new(
            CONFLICT,
            "A record is no longer held: it was already settled, its lock has expired, or a broker has failed.",
        )),
        code => Ok(ClientError::check(
            "acknowledging records",
            code,
            response.error_message.as_deref(),
        )?),
    }
}

/// Accepts, releases, rejects or renews the records that the request's receipts name.
pub(crate) async fn settle(
    request: &Request,
    group: &str,
    how: Acknowledge,
) -> ApiResult<Response> {
    #[derive(Default, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        receipts: Vec<String>,
    }
    request.accept_parameters(&["receipt"])?;
    check_group(group)?;
    // A receipt has at most 320 bytes.
    let body: Body = match request.body.len() {
        0 => Body::default(),
        length if length > 400 * RECEIPTS_MAX => {
            return Err(ApiError::bad_request(format!(
                "A request may have {RECEIPTS_MAX} receipts."
            )));
        }
        _ => request.json(BAD_REQUEST)?,
    };
    let texts = body
        .receipts
        .iter()
        .map(String::as_str)
        .chain(request.target.all("receipt"));
    let parse = |text| {
        Receipt::parse(text)
            .ok_or_else(|| ApiError::bad_request(format!("{text:?} is not a receipt.")))
    };
    let receipts = texts.map(parse).collect::<ApiResult<BTreeSet<_>>>()?;
    if !(1..=RECEIPTS_MAX).contains(&receipts.len()) {
        return Err(ApiError::bad_request(format!(
            "The request must have 1 to {RECEIPTS_MAX} receipts."
        )));
    }

    let mut session = request.session().await?;
    let (sorted, mut topics): (Vec<_>, _) = (receipts.iter().collect(), BTreeMap::new());
    let (mut failure, mut failed) = (None::<ApiError>, Vec::new());
    for same in
        sorted.chunk_by(|a, b| (a.topic, a.partition, a.member) == (b.topic, b.partition, b.member))
    {
        if !topics.contains_key(same[0].topic) {
            topics.insert(
                same[0].topic,
                topics::metadata(&mut session.client, same[0].topic).await,
            );
        }
        let outcome = match (&topics[same[0].topic], &failure) {
            // An unreachable broker would cost one timeout for each partition.
            (_, Some(error)) if error.status().is_server_error() => Err(error.clone()),
            (Ok(topic), _) => acknowledge(&mut session.client, group, topic, same, how).await,
            (Err(error), _) => Err(error.clone()),
        };
        if let Err(error) = outcome {
            failed.extend(same.iter().map(ToString::to_string));
            failure = Some(error);
        }
    }
    session.give_back();
    match failure {
        None => reply(&json!({ "count": receipts.len() })),
        Some(error) => Err(error.with("failed", failed.into())),
    }
}
