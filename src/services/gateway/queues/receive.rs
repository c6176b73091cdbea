//! Acquires a share group's records, and returns them with their receipts.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use ottla_client::{Acknowledge, AcquiredRecord, ShareConsumer};
use ottla_http_server::body::BodyLimits;
use ottla_net::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::receipt::{Receipt, new_holder};
use crate::error::{ApiError, ApiResult, KAFKA_ERROR};
use crate::pool::{Lease, Pooled};
use crate::reader::{detach, size_bytes};
use crate::render::{self, Decoder, Decoding};
use crate::request::{BUDGET_BYTES, BodyMemory, Request, check_group, check_topic, json_response};
use crate::topics;

const LIMIT_MAX: i64 = 500;
/// The size of the records in one response, unless a single record is larger.
const RECEIVE_BYTES_MAX: usize = 32 << 20;

/// On a broker without lock holders, closing a consumer releases its records. It then stays open
/// for as long as it holds any.
impl Pooled for ShareConsumer {
    fn is_needed(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(self.holds_records())
    }
}

pub(crate) async fn receive(request: &Request, group: &str, topic: &str) -> ApiResult<Response> {
    request.accept_parameters(&["limit", "wait_ms", "decode", "exact"])?;
    let limit = request.number("limit", 1..=LIMIT_MAX)?.unwrap_or(1);
    let mut notes = request.note_repeated_parameters(&[]);
    if !matches!(request.body.trim_ascii(), b"" | b"{}") {
        notes.add("the body has no effect: pass options such as limit and wait_ms as parameters");
    }
    let responder = Responder {
        warnings: notes.finish(),
        topic: topic.to_owned(),
        decoding: Decoding::of(request)?,
        limits: Arc::clone(&request.limits),
    };
    let deadline = Instant::now() + request.wait()?;
    let purpose = format!("{}:{}", check_topic(topic)?, check_group(group)?);
    let open = |mut client| async move {
        topics::metadata(&mut client, topic).await?;
        let mut consumer = ShareConsumer::join(client, group, topic, new_holder()).await?;
        consumer.detach().await?;
        consumer.set_lock_holders(new_holder);
        consumer.limit_read_bytes(RECEIVE_BYTES_MAX);
        Ok(consumer)
    };
    let mut consumer: Lease<ShareConsumer> = request
        .pool
        .lease(request.caller.as_ref(), &purpose, open)
        .await?;

    // The fetch outlives a client that disconnects, so that its records can be returned.
    let (respond, response) = oneshot::channel();
    let (stopping, long_use) = (request.stopping.clone(), consumer.begin_long_use()?);
    tokio::spawn(async move {
        let is_wanted = || !respond.is_closed() && !*stopping.borrow();
        let mut records = loop {
            match consumer.poll_while(limit, &is_wanted).await {
                Ok(none) if none.is_empty() && Instant::now() < deadline && is_wanted() => {}
                Ok(records) => break records,
                Err(error) => {
                    if consumer.pin.is_some() {
                        consumer.give_back();
                    }
                    return drop(respond.send(Err(error.into())));
                }
            }
        };
        let delivered = responder
            .deliver(&mut consumer, &mut records, respond)
            .await;
        if delivered.iter().any(|it| it.lock_holder().is_none()) {
            consumer.pin = Some(long_use);
        }
        consumer.give_back();
    });
    let failed = |_| {
        ApiError::new(
            KAFKA_ERROR,
            "The request failed unexpectedly. See the broker's log.",
        )
    };
    Ok(json_response(response.await.map_err(failed)??))
}

/// Builds the response to one request.
struct Responder {
    warnings: Vec<String>,
    topic: String,
    decoding: Option<Decoding>,
    limits: Arc<BodyLimits>,
}

impl Responder {
    /// Sends the records before the first that cannot be rendered, and returns those that were
    /// sent. The others go back to the queue, or their locks expire.
    async fn deliver<'a>(
        &self,
        consumer: &mut Lease<ShareConsumer>,
        records: &'a mut [AcquiredRecord],
        respond: oneshot::Sender<ApiResult<Bytes>>,
    ) -> &'a [AcquiredRecord] {
        let body = self.body(consumer, records).await;
        records.iter_mut().for_each(AcquiredRecord::drop_contents);
        let records: &'a [AcquiredRecord] = records;
        match body {
            Ok((body, count)) => {
                let is_sent = respond.send(Ok(body)).is_ok();
                let (delivered, unseen) = records.split_at(if is_sent { count } else { 0 });
                drop(consumer.undo(unseen).await);
                delivered
            }
            Err((error, needed_bytes)) => {
                // A record that would fail again uses up a delivery, or it would block the queue
                // forever.
                let is_permanent = error.status() != StatusCode::SERVICE_UNAVAILABLE
                    || needed_bytes > BUDGET_BYTES;
                let (failed, unseen) = records.split_at(is_permanent.into());
                drop(consumer.acknowledge(failed, Acknowledge::Release).await);
                drop(consumer.undo(unseen).await);
                drop(respond.send(Err(error)));
                &[]
            }
        }
    }

    /// Returns the body and its number of records, or the first record's error and the memory that
    /// it needed.
    async fn body(
        &self,
        consumer: &mut Lease<ShareConsumer>,
        records: &mut [AcquiredRecord],
    ) -> Result<(Bytes, usize), (ApiError, usize)> {
        // The records are counted or freed before another request can run.
        let (mut held, mut held_bytes, mut kept) =
            (BodyMemory::new(&self.limits), 0_usize, 0_usize);
        for it in &mut *records {
            let total = held_bytes + size_bytes(&it.record);
            if it.is_unread() || (kept > 0 && total > RECEIVE_BYTES_MAX) {
                break;
            }
            match held.grow_to(total) {
                Ok(()) => detach(&mut it.record),
                Err(error) if kept == 0 => return Err((error, total)),
                Err(_) => break,
            }
            (held_bytes, kept) = (total, kept + 1);
        }
        records[kept..]
            .iter_mut()
            .for_each(AcquiredRecord::drop_contents);

        let lock_ms = consumer.lock_duration().as_millis();
        let mut out = format!(r#"{{"lock_ms":{lock_ms},"#);
        if !self.warnings.is_empty() {
            let _ = write!(out, r#""warnings":{},"#, serde_json::json!(self.warnings));
        }
        out.push_str(r#""records":["#);
        let (mut memory, mut count, began) = (BodyMemory::new(&self.limits), 0, Instant::now());
        for record in &records[..kept] {
            let length = out.len();
            out.extend((count > 0).then_some(','));
            let rendered = self.render(consumer, record, began, &mut out, &mut memory);
            match rendered.await {
                Ok(()) => count += 1,
                Err(_) if count > 0 => {
                    out.truncate(length);
                    break;
                }
                Err(error) => return Err((error, held_bytes + memory.wanted_bytes)),
            }
        }
        Ok((memory.attach(out + "]}"), count))
    }

    async fn render(
        &self,
        consumer: &mut Lease<ShareConsumer>,
        acquired: &AcquiredRecord,
        began: Instant,
        out: &mut String,
        memory: &mut BodyMemory,
    ) -> ApiResult<()> {
        let (topic, partition, deliveries) =
            (&*self.topic, acquired.partition, acquired.deliveries);
        let receipt = Receipt {
            topic,
            partition,
            holder: acquired.lock_holder().unwrap_or(consumer.member_id()),
            offset: acquired.record.offset,
            deliveries,
        };
        let _ = write!(out, r#"{{"receipt":"{receipt}","deliveries":{deliveries},"#);

        let schemas = Arc::clone(&consumer.schemas);
        let decoder = self.decoding.map(|decoding| Decoder {
            client: consumer.client(),
            schemas: &schemas,
            topic,
            decoding,
            began,
        });
        render::members(out, memory, partition, &acquired.record, decoder).await?;
        out.push('}');
        Ok(())
    }
}
