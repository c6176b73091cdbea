//! Encodes JSON with one registered schema.

use std::sync::Arc;

use ottla_schema::json::Json;
use ottla_schema::{DecodeOptions, EncodeOptions, Input, PayloadError, Schema, Warnings};

/// Encodes JSON as keys or values of one schema.
#[derive(Clone)]
pub struct Encoder {
    /// The schema's id.
    pub id: i32,
    /// Why the topic's consumers may misread what is encoded.
    pub warning: Option<String>,
    /// Whether this is the latest of several versions, so that stored keys may have another id.
    pub may_miss_keys: bool,
    pub(super) schema: Arc<Schema>,
    pub(super) message: Vec<i32>,
    pub(super) prefix: Vec<u8>,
}

impl Encoder {
    /// Returns `AVRO`, `PROTOBUF` or `JSON`.
    #[must_use]
    pub fn schema_type(&self) -> &'static str {
        self.schema.schema_type()
    }

    /// Returns the schema id followed by the payload.
    ///
    /// # Errors
    /// Names the field that does not match the schema.
    pub fn encode(&self, value: &Json, input: Input) -> Result<Vec<u8>, PayloadError> {
        self.encode_with(value, &input.into(), &mut Warnings::default())
    }

    /// Like [`Self::encode`], and warns about values that have another plausible meaning.
    ///
    /// # Errors
    /// Names the field that does not match the schema.
    pub fn encode_with(
        &self,
        value: &Json,
        options: &EncodeOptions,
        warnings: &mut Warnings,
    ) -> Result<Vec<u8>, PayloadError> {
        let mut out = self.prefix.clone();
        self.schema
            .encode_with(&self.message, value, options, warnings, &mut out)?;
        Ok(out)
    }

    /// Decodes what this encoder returned, for a preview.
    ///
    /// # Errors
    /// Fails if the data has another schema, or its JSON is too long.
    pub fn decode(&self, data: &[u8], options: DecodeOptions) -> Result<String, PayloadError> {
        let payload = data.strip_prefix(&self.prefix[..]);
        let payload = payload.ok_or_else(|| PayloadError::new("it does not name this schema"))?;
        self.schema
            .decode_with(&self.message, payload, options, &mut Warnings::default())
    }

    /// Returns the memory to reserve for [`Self::decode`], without the JSON.
    #[must_use]
    pub fn decoding_bytes(&self, data: &[u8]) -> usize {
        let payload = data.strip_prefix(&self.prefix[..]);
        payload.map_or(0, |it| self.schema.decoding_bytes(it))
    }

    /// Returns the memory to reserve for parsing JSON text and encoding it.
    #[must_use]
    pub fn encoding_bytes(&self, text: &[u8]) -> usize {
        // A JSON Schema record is printed and validated. Elsewhere, `0,` can become 8 bytes.
        let encoding = match self.schema_type() {
            "JSON" => 3 * text.len() + self.schema.validation_bytes(text),
            _ => 16 * text.len(),
        };
        Json::tree_bytes(text) + encoding
    }
}
