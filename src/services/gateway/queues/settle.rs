//! Accepts, releases, rejects or renews records by their receipts. Each receipt has its own result.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use ottla_client::{Acknowledge, AcknowledgeResult, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaAcknowledgeRequest;
use ottla_protocol::messages::admin::{Delivery, REJECT_REASON_BYTES_MAX, delivery_outcome};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::receipt::Receipt;
use crate::error::{ApiError, ApiResult, BAD_REQUEST, CONFLICT};
use crate::pool::KAFKA_TIMEOUT;
use crate::request::{Request, Session, check_group, reply, with_warnings};

const RECEIPTS_MAX: usize = 1_000;
const DELAY_MS_MAX: i64 = 366 * 24 * 3_600_000;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct SettleBody {
    receipts: Vec<String>,
    delay_ms: Option<i64>,
    reason: Option<String>,
    #[serde(skip)]
    warnings: Vec<String>,
}

impl SettleBody {
    /// Reads the body, and adds the query parameters, which take precedence.
    fn parse(request: &Request, how: Acknowledge) -> ApiResult<Self> {
        request.accept_parameters(match how {
            Acknowledge::Release => &["receipt", "delay_ms"],
            Acknowledge::Reject => &["receipt", "reason"],
            Acknowledge::Accept | Acknowledge::Renew => &["receipt"],
        })?;
        // A receipt has at most 320 bytes.
        let mut body: Self = match request.body.len() {
            0 => Self::default(),
            length if length > 400 * RECEIPTS_MAX => {
                return Err(ApiError::bad_request(format!(
                    "A request may have {RECEIPTS_MAX} receipts."
                )));
            }
            _ => request.json(BAD_REQUEST)?,
        };
        body.receipts
            .extend(request.target.all("receipt").map(str::to_owned));
        let mut notes = request.note_repeated_parameters(&["receipt"]);
        for (name, is_in_body) in [
            ("delay_ms", body.delay_ms.is_some()),
            ("reason", body.reason.is_some()),
        ] {
            if is_in_body && request.target.get(name).is_some() {
                notes.add(&format!("the parameter {name} overrides the field {name}"));
            }
        }
        body.warnings = notes.finish();
        body.delay_ms = request
            .number("delay_ms", 0..=DELAY_MS_MAX)?
            .or(body.delay_ms);
        body.reason = request
            .target
            .get("reason")
            .map(str::to_owned)
            .or(body.reason);

        let why = match (body.delay_ms, &body.reason) {
            (Some(_), _) if how != Acknowledge::Release => {
                "Only a release can have a delay_ms.".to_owned()
            }
            (_, Some(_)) if how != Acknowledge::Reject => {
                "Only a reject can have a reason.".to_owned()
            }
            (Some(delay), _) if !(0..=DELAY_MS_MAX).contains(&delay) => {
                format!("The delay_ms must be from 0 to {DELAY_MS_MAX} (366 days).")
            }
            (_, Some(reason)) if reason.len() > REJECT_REASON_BYTES_MAX => {
                format!("A reason may have at most {REJECT_REASON_BYTES_MAX} bytes.")
            }
            _ => return Ok(body),
        };
        Err(ApiError::bad_request(why))
    }
}

pub(crate) async fn settle(
    request: &Request,
    group: &str,
    how: Acknowledge,
) -> ApiResult<Response> {
    let body = SettleBody::parse(request, how)?;
    check_group(group)?;
    let parse = |text| {
        Receipt::parse(text)
            .ok_or_else(|| ApiError::bad_request(format!("{text:?} is not a receipt.")))
    };
    let mut receipts = body
        .receipts
        .iter()
        .map(String::as_str)
        .map(parse)
        .collect::<ApiResult<Vec<_>>>()?;
    let mut distinct = BTreeSet::new();
    receipts.retain(|it| distinct.insert(*it));
    if !(1..=RECEIPTS_MAX).contains(&receipts.len()) {
        return Err(ApiError::bad_request(format!(
            "The request must have 1 to {RECEIPTS_MAX} receipts."
        )));
    }

    let sorted = Vec::from_iter(distinct);
    let batches: Vec<_> = sorted
        .chunk_by(|a, b| (a.topic, a.partition, a.holder) == (b.topic, b.partition, b.holder))
        .collect();
    let mut requests = Vec::new();
    for batch in &batches {
        let deliveries = batch.iter().map(|it| Delivery {
            offset: it.offset,
            delivery_count: it.deliveries,
        });
        let request = OttlaAcknowledgeRequest {
            group_id: group.into(),
            member_id: batch[0].holder.into(),
            partition_index: batch[0].partition,
            acknowledge_type: how as i8,
            deliveries: deliveries.collect(),
            delay_ms: body.delay_ms.unwrap_or(-1),
            reason: body.reason.as_deref().map(Into::into),
            ..Default::default()
        };
        requests.push((batch[0].topic, request));
    }

    let mut session = request.session().await?;
    let Session { client, fetchers } = &mut *session;
    let results = client
        .acknowledge_at_leaders(fetchers, requests, Instant::now() + KAFKA_TIMEOUT)
        .await;
    session.give_back();

    // A message without an error is a warning, and is the same for all partitions.
    let mut succeeded = results
        .iter()
        .flatten()
        .filter(|it| !it.error_code.is_error());
    let warning = succeeded.find_map(|it| it.error_message.as_deref());
    let mut warnings = body.warnings;
    warnings.extend(warning.map(str::to_owned));

    let mut outcomes = BTreeMap::new();
    for (batch, result) in batches.into_iter().zip(results) {
        for (index, receipt) in batch.iter().enumerate() {
            outcomes.insert(*receipt, outcome(&result, index));
        }
    }
    respond(&receipts, &outcomes, warnings)
}

/// Returns the [`delivery_outcome`] of one of a request's deliveries.
fn outcome(result: &AcknowledgeResult, index: usize) -> ApiResult<i8> {
    let response = result.as_ref().map_err(|error| ApiError::from(&**error))?;
    if let Some(outcome) = response.outcomes.get(index) {
        return Ok(*outcome);
    }
    match response.error_code {
        ErrorCode::INVALID_RECORD_STATE
        | ErrorCode::SHARE_SESSION_NOT_FOUND
        | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(delivery_outcome::NOT_HELD),
        code => {
            ClientError::check(
                "acknowledging records",
                code,
                response.error_message.as_deref(),
            )?;
            Ok(delivery_outcome::APPLIED)
        }
    }
}

fn not_held() -> ApiError {
    ApiError::new(
        CONFLICT,
        "A record is no longer held: it was already settled, its lock has expired, or a broker has failed.",
    )
}

fn respond<'a>(
    receipts: &[Receipt<'a>],
    outcomes: &BTreeMap<Receipt<'a>, ApiResult<i8>>,
    warnings: Vec<String>,
) -> ApiResult<Response> {
    let result = |receipt: &Receipt<'a>| {
        let (name, mut result) = match &outcomes[receipt] {
            Ok(delivery_outcome::APPLIED) => ("ok", json!({})),
            Ok(delivery_outcome::FINISHED) => ("finished", json!({})),
            Ok(_) => ("not_held", json!({})),
            Err(error) => ("error", error.clone().json()),
        };
        result["receipt"] = receipt.to_string().into();
        result["outcome"] = name.into();
        result
    };
    let results: Value = receipts.iter().map(result).collect();
    let failed = outcomes
        .iter()
        .filter(|it| !matches!(it.1, Ok(delivery_outcome::APPLIED)));
    let failed: Vec<_> = failed.map(|it| it.0.to_string()).collect();
    let count = receipts.len() - failed.len();
    if failed.is_empty() {
        return reply(&with_warnings(
            json!({ "count": count, "results": results }),
            warnings,
        ));
    }

    // A server error takes precedence, because it tells the worker to try again.
    let errors = outcomes.values().filter_map(|it| it.as_ref().err());
    let error = errors.max_by_key(|it| it.status()).cloned();
    Err(error
        .unwrap_or_else(not_held)
        .with_warnings(warnings)
        .with("count", count.into())
        .with("failed", failed.into())
        .with("results", results))
}
