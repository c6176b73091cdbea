//! Shows a converted record as it would be stored, for dry runs.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_admin_client::serdes::{Encoder, Part};
use ottla_schema::DecodeOptions;
use serde_json::json;

use crate::converter::Converter;

/// Returns one line of JSON. A key or value with a schema is decoded again, to at most `bytes_max`
/// bytes, so that the line shows what consumers would read. Any other is a string.
#[must_use]
pub fn preview(
    converter: &Converter,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    bytes_max: usize,
) -> String {
    let [key, value] = [(Part::Key, key), (Part::Value, value)].map(|(part, data)| match data {
        Some(data) => members(part.name(), data, converter.encoder(part), bytes_max),
        None => format!(r#""{}":null"#, part.name()),
    });
    format!("{{{key},{value}}}")
}

fn members(name: &str, data: &[u8], encoder: Option<&Encoder>, bytes_max: usize) -> String {
    let options = DecodeOptions {
        is_exact: true,
        bytes_max,
    };
    let base64 = || format!(r#""{name}_base64":"{}""#, STANDARD.encode(data));
    match encoder.map(|it| (it.id, it.decode(data, options))) {
        Some((id, Ok(json))) => format!(r#""{name}":{json},"{name}_schema_id":{id}"#),
        Some((_, Err(error))) => format!(
            r#"{},"{name}_error":{}"#,
            base64(),
            json!(error.to_string())
        ),
        None => match str::from_utf8(data) {
            Ok(text) => format!(r#""{name}":{}"#, json!(text)),
            Err(_) => format!(
                r#""{name}":{},{}"#,
                json!(String::from_utf8_lossy(data)),
                base64()
            ),
        },
    }
}
