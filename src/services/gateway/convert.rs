//! What both produce APIs need to convert a record: its limits, its memory, and its errors.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_admin_client::serdes::{Encoding, Part, TopicSubjects};
use ottla_record_input::{ConvertError, Converter};

use crate::error::{ApiError, ApiResult, SCHEMA_MISMATCH, TOO_LARGE};
use crate::producer::OutgoingRecords;
use crate::request::Request;

/// The maximum size of a JSON value that is parsed into a tree, which takes many times as much.
const TREE_BYTES_MAX: usize = 2 << 20;
/// The number of records after which other requests get a turn.
const YIELD_EVERY: u64 = 1024;
const NOTHING_WRITTEN: &str = ". Nothing was written.";

pub(crate) const IMPLICIT_TOMBSTONE: &str =
    "it has no value, so it is a tombstone; write \"value\": null if that is intended";

impl From<ConvertError> for ApiError {
    fn from(error: ConvertError) -> Self {
        match error {
            ConvertError::Invalid(why) => Self::bad_request(why),
            ConvertError::Mismatch(why) => Self::new(SCHEMA_MISMATCH, why),
        }
    }
}

/// Runs a conversion that parses `text`, within the broker's memory budget.
pub(crate) async fn with_memory<T>(
    request: &Request,
    converter: &mut Converter,
    text: &[u8],
    convert: impl FnOnce(&mut Converter) -> Result<T, ConvertError>,
) -> ApiResult<T> {
    if text.len() > TREE_BYTES_MAX {
        let why = format!(
            "a value that is encoded by a schema or has a key_field may have {TREE_BYTES_MAX} bytes"
        );
        return Err(ApiError::new(TOO_LARGE, why));
    }
    let _memory = request
        .pool
        .budget()
        .reserve(converter.memory_bytes(text))
        .await?;
    Ok(convert(converter)?)
}

/// Encodes JSON with the schema of its part. Without one, it stays as it is.
pub(crate) async fn encode(
    request: &Request,
    converter: &mut Converter,
    part: Part,
    json: Bytes,
) -> ApiResult<Bytes> {
    match converter.encoder(part) {
        Some(_) => with_memory(request, converter, &json, |it| it.json(part, json.clone())).await,
        None => Ok(json),
    }
}

/// Adds the warnings about records that are encoded differently from the topic's others.
pub(crate) async fn check_encoding(
    request: &Request,
    topic: &str,
    converter: &mut Converter,
    records: &OutgoingRecords,
) {
    // This broker's metadata spares most requests the lookup, which applies the caller's ACLs.
    let namespace = request.caller.as_ref().map_or("", |it| &it.namespace);
    let may_warn = |part: Part| {
        let found = request.context.controller.read(|it| {
            let subject = it.subject_of_topic(namespace, topic, part == Part::Key)?;
            Some((subject, Arc::clone(it.schemas_in(namespace))))
        });
        let Some((subject, store)) = found else {
            return false;
        };
        let encodings = records.iter().filter_map(|it| it.parts().encoding(part));
        let mut last = None;
        encodings
            .filter(|it| last.replace(*it) != Some(*it))
            .any(|it| !matches!(it, Encoding::Id(id) if store.has_id(&subject, id)))
    };
    if Part::BOTH.into_iter().any(may_warn)
        && let Ok(mut session) = request.session().await
    {
        converter.subjects = TopicSubjects::find(&mut session.client, topic).await;
        session.give_back();
    }
    converter.notes.place = None;
    for record in records.iter() {
        converter.check_record(record.parts());
    }
}

pub(crate) fn decode_base64(text: &str) -> ApiResult<Bytes> {
    let bytes = STANDARD
        .decode(text)
        .map_err(|error| ApiError::bad_request(format!("invalid base64: {error}")))?;
    Ok(bytes.into())
}

/// Lets other requests run now and then.
pub(crate) async fn take_turns(count: u64) {
    if count % YIELD_EVERY == YIELD_EVERY - 1 {
        tokio::task::yield_now().await;
    }
}

/// Adds the place in the body to an error, and the warnings so far, which may explain it.
pub(crate) fn refusal(converter: &mut Converter, error: &ApiError) -> ApiError {
    let why = error
        .message
        .trim_end_matches(NOTHING_WRITTEN)
        .trim_end_matches('.');
    let mut message = match converter.notes.place {
        Some((unit, number)) => format!("{unit} {number}: {why}{NOTHING_WRITTEN}"),
        None => format!("{why}{NOTHING_WRITTEN}"),
    };
    if let Some(first) = message.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    ApiError::new(error.code, message).with_warnings(converter.notes.finish())
}
