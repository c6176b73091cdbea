//! Adds the broker's view of a client to the metrics that the client pushed.
//!
//! Only the two outer levels are read, field by field. Decoding them into structs would allocate
//! dozens of times the size of an input that consists of empty messages.

use prost::Message as _;
use prost::encoding::{self, DecodeContext, WireType};

use super::messages::KeyValue;

/// The tag of `resource_metrics`, of `resource`, of `attributes` and of an attribute's `key`.
const FIRST_FIELD: u32 = 1;
const MALFORMED: &str = "the metrics are not an OTLP MetricsData message";

/// Turns an encoded `MetricsData` into an export request in which every resource has `labels`. They
/// replace the client's own attributes with the same keys.
///
/// # Errors
/// Fails if the input is malformed, or the result would be larger than `bytes_max`.
pub fn relabel(
    metrics: &[u8],
    labels: &[(&str, &str)],
    bytes_max: usize,
) -> Result<Vec<u8>, &'static str> {
    let mut added = Vec::new();
    for (key, value) in labels {
        put(&KeyValue::new(key, *value).encode_to_vec(), &mut added);
    }
    let is_label = |key: &[u8]| labels.iter().any(|(label, _)| label.as_bytes() == key);

    let mut request = Vec::new();
    split(metrics, |of_resource| {
        let mut attributes = added.clone();
        let scopes = split(of_resource, |resource| {
            let keep = |attribute| {
                let mut is_replaced = false;
                split(attribute, |key| {
                    is_replaced |= is_label(key);
                    Ok(())
                })?;
                if !is_replaced {
                    put(attribute, &mut attributes);
                }
                Ok(())
            };
            split(resource, keep).map(drop)
        })?;
        if scopes.is_empty() {
            return Ok(());
        }
        let mut labeled = Vec::new();
        put(&attributes, &mut labeled);
        labeled.extend(scopes);
        put(&labeled, &mut request);
        match request.len() <= bytes_max {
            true => Ok(()),
            false => Err("the metrics have too many resources"),
        }
    })?;
    Ok(request)
}

/// Appends `contents` as the [`FIRST_FIELD`].
fn put(contents: &[u8], out: &mut Vec<u8>) {
    encoding::encode_key(FIRST_FIELD, WireType::LengthDelimited, out);
    encoding::encode_varint(contents.len() as u64, out);
    out.extend(contents);
}

/// Passes each value of a message's [`FIRST_FIELD`] to `each`, and returns the other fields.
fn split<'a>(
    mut message: &'a [u8],
    mut each: impl FnMut(&'a [u8]) -> Result<(), &'static str>,
) -> Result<Vec<u8>, &'static str> {
    let mut others = Vec::new();
    while !message.is_empty() {
        let field = message;
        let (tag, kind) = encoding::decode_key(&mut message).map_err(|_| MALFORMED)?;
        let mut value = message;
        encoding::skip_field(kind, tag, &mut message, DecodeContext::default())
            .map_err(|_| MALFORMED)?;
        match (tag, kind) {
            (FIRST_FIELD, WireType::LengthDelimited) => {
                encoding::decode_varint(&mut value).map_err(|_| MALFORMED)?;
                each(&value[..value.len() - message.len()])?;
            }
            (FIRST_FIELD, _) => return Err(MALFORMED),
            _ => others.extend(&field[..field.len() - message.len()]),
        }
    }
    Ok(others)
}

#[cfg(test)]
mod tests {
    use super::super::messages::{Metric, Request, Resource, ResourceMetrics, ScopeMetrics};
    use super::*;

    fn pushed(attributes: &[(&str, &str)]) -> Vec<u8> {
        let attributes = attributes
            .iter()
            .map(|(key, value)| KeyValue::new(key, *value));
        let metrics = vec![Metric {
            name: "latency".to_owned(),
            ..Metric::default()
        }];
        let resource_metrics = vec![ResourceMetrics {
            resource: Some(Resource {
                attributes: attributes.collect(),
            }),
            scope_metrics: vec![ScopeMetrics { metrics }],
        }];
        Request { resource_metrics }.encode_to_vec()
    }

    #[test]
    fn a_client_cannot_choose_its_own_labels() {
        let sent = pushed(&[("principal", "User:admin"), ("group_id", "billing")]).repeat(2);
        let forwarded = pushed(&[("principal", "User:ann"), ("group_id", "billing")]).repeat(2);
        assert_eq!(
            relabel(&sent, &[("principal", "User:ann")], 1000),
            Ok(forwarded)
        );
    }

    #[test]
    fn malformed_input_and_input_that_the_labels_would_inflate_are_refused() {
        let (sent, labels) = (pushed(&[("a", "b")]), [("principal", "User:ann")]);
        for length in 1..sent.len() {
            assert_eq!(relabel(&sent[..length], &labels, 1000), Err(MALFORMED));
        }
        assert!(relabel(&[0x0a, 2, 0x12, 0].repeat(100), &labels, 1000).is_err());
        assert_eq!(
            relabel(&[0x0a, 0].repeat(100), &labels, 1000),
            Ok(Vec::new())
        );
    }
}
