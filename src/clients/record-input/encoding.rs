//! Encodes keys or values with one schema, and words its errors and warnings.

use bytes::Bytes;
use ottla_admin_client::serdes::{Encoder, Part};
use ottla_notation::value::shown;
use ottla_schema::json::Json;
use ottla_schema::{EncodeOptions, Input, PayloadError, Setting, Warnings};

use crate::notes::Notes;
use crate::options::{Frontend, Options};

/// The reason why text cannot become a key or a value.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConvertError {
    /// It is malformed, or has no usable key field.
    #[error("{0}")]
    Invalid(String),
    /// It does not match its schema.
    #[error("{0}")]
    Mismatch(String),
}

/// One reading of a key or value. Its warnings count only if it is chosen.
pub(crate) struct Reading {
    pub(crate) bytes: Bytes,
    warnings: Warnings,
}

pub(crate) type Attempt = Result<Reading, PayloadError>;

#[derive(Clone)]
pub(crate) struct PartEncoder {
    pub(crate) encoder: Encoder,
    part: Part,
    frontend: Frontend,
    for_json: EncodeOptions,
    for_text: EncodeOptions,
}

impl PartEncoder {
    pub(crate) fn new(encoder: Encoder, part: Part, options: &Options) -> Self {
        let for_json = EncodeOptions {
            json: options.json,
            ..Input::Json.into()
        };
        let for_text = EncodeOptions {
            input: Input::Text,
            text: options.text.clone(),
            ..for_json
        };
        Self {
            encoder,
            part,
            frontend: options.frontend,
            for_json,
            for_text,
        }
    }

    pub(crate) fn text<'a>(&self, bytes: &'a [u8]) -> Result<&'a str, ConvertError> {
        str::from_utf8(bytes).map_err(|_| ConvertError::Invalid(self.mismatch("it is not UTF-8")))
    }

    pub(crate) fn parse(&self, bytes: &[u8], notes: &mut Notes) -> Result<Json, ConvertError> {
        let (json, repeated) =
            Json::parse_with_repeated_key(self.text(bytes)?).map_err(|error| {
                ConvertError::Invalid(self.mismatch(&error.to_string().replacen("line 1, ", "", 1)))
            })?;
        if let Some(name) = repeated {
            let part = self.part.name();
            notes.add(&format!(
                "the {part} has the field `{name:.100}` twice, and only the last is stored"
            ));
        }
        Ok(json)
    }

    pub(crate) fn attempt(&self, value: &Json, input: Input) -> Attempt {
        let options = match input {
            Input::Json => &self.for_json,
            Input::Text => &self.for_text,
        };
        let mut warnings = Warnings::default();
        let bytes = self
            .encoder
            .encode_with(value, options, &mut warnings)?
            .into();
        Ok(Reading { bytes, warnings })
    }

    /// Returns what a cell would become in the default notation.
    pub(crate) fn without_options(&self, cell: &Json) -> Option<Bytes> {
        let encoded = self
            .encoder
            .encode_with(cell, &Input::Text.into(), &mut Warnings::default());
        encoded.ok().map(Bytes::from)
    }

    /// Reports the chosen reading's warnings, or its error.
    pub(crate) fn accept(
        &self,
        attempt: Attempt,
        notes: &mut Notes,
    ) -> Result<Bytes, ConvertError> {
        let reading = attempt.map_err(|error| {
            let option = self.option(error.setting());
            ConvertError::Mismatch(self.mismatch(&format!("{error}{option}")))
        })?;
        for warning in &reading.warnings {
            let (part, option) = (self.part.name(), self.option(warning.setting));
            let kind = format!("{part} {} {}", warning.cause, warning.path);
            notes.add_kind(&kind, &format!("in the {part}, {warning}{option}"));
        }
        Ok(reading.bytes)
    }

    fn mismatch(&self, why: &str) -> String {
        let (part, id) = (self.part.name(), self.encoder.id);
        format!("the {part} does not match schema {id}: {}", shown(why))
    }

    /// Spells the option that a message recommends.
    fn option(&self, setting: Option<Setting>) -> String {
        let name = match setting {
            Some(Setting::DecimalComma) => "decimal-comma",
            Some(Setting::DateFormat) => "date-format",
            Some(Setting::NullMarkers) => "null",
            Some(Setting::TimeCounts) => "time-counts",
            Some(Setting::JsonEncoding) => "json-encoding",
            Some(Setting::Exact) | None => return String::new(),
        };
        match self.frontend {
            Frontend::Console => format!(" (ottla produce --{name})"),
            Frontend::RestProxy => format!(" ({} of the /v1 API)", self.frontend.option(name)),
            Frontend::Cli | Frontend::Gateway => format!(" ({})", self.frontend.option(name)),
        }
    }
}
