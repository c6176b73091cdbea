//! The committed offsets of a consumer group.

use axum::response::Response;
use ottla_admin_client::group_offsets;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::error::{ApiError, ApiResult, BAD_REQUEST};
use crate::request::{Request, check_group, check_topic, reply, with_warnings};

/// The maximum number of offsets in one request.
const OFFSETS_MAX: usize = 10_000;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Offset {
    topic: String,
    partition: i32,
    offset: i64,
}

pub(crate) async fn get(request: &Request, group: &str) -> ApiResult<Response> {
    request.accept_parameters(&[])?;
    let mut session = request.session().await?;
    session.client.set_reads_committed(false);
    let committed = group_offsets::committed(&mut session.client, check_group(group)?).await?;
    session.give_back();
    let offsets = committed
        .into_iter()
        .map(|((topic, partition), offset)| Offset {
            topic,
            partition,
            offset,
        });
    reply(&json!({ "offsets": offsets.collect::<Vec<_>>() }))
}

pub(crate) async fn put(request: &Request, group: &str) -> ApiResult<Response> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        offsets: Vec<Offset>,
    }
    request.accept_parameters(&[])?;
    let Body { offsets } = request.json(BAD_REQUEST)?;
    if !(1..=OFFSETS_MAX).contains(&offsets.len())
        || offsets.iter().any(|it| it.partition < 0 || it.offset < 0)
    {
        let why =
            format!("The request must have 1 to {OFFSETS_MAX} offsets, without negative numbers.");
        return Err(ApiError::bad_request(why));
    }
    let wanted = offsets.iter().map(|it| {
        Ok((
            (check_topic(&it.topic)?.to_owned(), it.partition),
            it.offset,
        ))
    });
    let wanted = wanted.collect::<ApiResult<_>>()?;

    let mut session = request.session().await?;
    group_offsets::commit(&mut session.client, check_group(group)?, &wanted).await?;
    session.give_back();
    let repeated = "a partition is repeated, and only its last offset is committed";
    let warnings = Vec::from_iter((wanted.len() < offsets.len()).then(|| repeated.to_owned()));
    reply(&with_warnings(json!({ "offsets": offsets }), warnings))
}
