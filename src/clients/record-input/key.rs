//! The rules for keys.
//!
//! A key's bytes decide its partition and what compaction keeps, so they must not change between
//! releases. Where the gateway's rules give other bytes than the CLI's, they stay, with a warning.

use bytes::Bytes;
use ottla_schema::Input;
use ottla_schema::json::Json;

use crate::encoding::{Attempt, ConvertError, PartEncoder};
use crate::json::{find_field, own_name};
use crate::notes::Notes;
use crate::options::{Options, rules_differ};

pub(crate) struct KeyRules<'a> {
    pub(crate) options: &'a Options,
    pub(crate) encoder: Option<&'a PartEncoder>,
    pub(crate) notes: &'a mut Notes,
}

impl KeyRules<'_> {
    /// Converts a key that was given by itself: as JSON if the schema accepts that, or as a string.
    pub(crate) fn of_text(&mut self, key: Bytes) -> Result<Bytes, ConvertError> {
        let Some(encoder) = self.encoder else {
            return Ok(key);
        };
        let text = encoder.text(&key)?;
        let common = match Json::parse(text) {
            // An object or array that does not match is a mistake, and not a string key.
            Ok(json @ (Json::Object(_) | Json::Array(_))) => encoder.attempt(&json, Input::Json),
            Ok(json) => or_else(encoder.attempt(&json, Input::Json), || {
                as_string(encoder, text)
            }),
            Err(_) => as_string(encoder, text),
        };
        self.choose(encoder, common, || string_first(encoder, text))
    }

    /// Converts the cell of a table's key column.
    pub(crate) fn of_cell(&mut self, cell: String) -> Result<Option<Bytes>, ConvertError> {
        if self.options.text.is_null(&cell) {
            return Ok(None);
        }
        if cell.is_empty() {
            return Ok(self.of_empty_cell());
        }
        let Some(encoder) = self.encoder else {
            return Ok(Some(cell.into()));
        };
        let common = match as_scalar(encoder, &cell) {
            scalar @ Ok(_) => checked_as_cell(encoder, &cell, scalar),
            Err(_) => {
                let name = self.options.key_field.as_deref().unwrap_or_default();
                as_row_or_cell(encoder, name, &cell)
            }
        };
        let key = self.choose(encoder, common, || string_first(encoder, &cell))?;
        self.warn_if_read_as_number(encoder, (&cell, Input::Text), &key);
        Ok(Some(key))
    }

    fn of_empty_cell(&mut self) -> Option<Bytes> {
        let key = match self.encoder {
            _ if !self.options.has_gateway_rules => return None,
            Some(encoder) => as_string(encoder, "").ok()?.bytes,
            None => Bytes::new(),
        };
        self.notes.add(&rules_differ(
            "an empty cell became the key \"\", so compaction keeps only one such row",
            "writes no key",
        ));
        Some(key)
    }

    /// Converts the key field of a JSON value.
    pub(crate) fn of_field(&mut self, json: &[u8]) -> Result<Option<Bytes>, ConvertError> {
        let Some(name) = &self.options.key_field else {
            return Ok(None);
        };
        let frontend = self.options.frontend;
        let about = |problem: &str| {
            format!(
                "the field `{name}` of {} {problem}",
                frontend.option("key-field")
            )
        };
        let invalid = |problem: String| ConvertError::Invalid(about(&problem));
        let (text, is_repeated) = find_field(json, name).map_err(invalid)?;
        if is_repeated {
            self.tolerate(about("appears twice"))?;
        }

        let field = Json::parse(text).map_err(|error| invalid(format!("is {error}")))?;
        let is_integer = || {
            text.parse::<serde_json::Number>()
                .is_ok_and(|it| !it.is_f64())
        };
        let plain = match &field {
            Json::Null => return Ok(None),
            Json::String(text) => Some(text),
            // A float has many spellings, which would produce different keys.
            Json::Number(text) if is_integer() => Some(text),
            _ => None,
        };
        Ok(Some(match (self.encoder, plain) {
            (None, Some(text)) => text.clone().into(),
            (None, None) => {
                self.tolerate(about(
                    "is not a string, an integer of at most 64 bits, or null",
                ))?;
                field.to_string().into()
            }
            (Some(encoder), Some(text)) => {
                let common = or_else(as_scalar(encoder, text), || {
                    as_row_or_cell(encoder, own_name(json, name), text)
                });
                let key = self.choose(encoder, common, || {
                    Some(encoder.attempt(&field, Input::Json))
                })?;
                self.warn_if_read_as_number(encoder, (text, Input::Json), &key);
                key
            }
            (Some(encoder), None) => {
                encoder.accept(encoder.attempt(&field, Input::Json), self.notes)?
            }
        }))
    }

    /// Warns if text like `12E3` or `12.000` became a number in the key, but would not in a value.
    fn warn_if_read_as_number(
        &mut self,
        encoder: &PartEncoder,
        (text, input): (&str, Input),
        key: &Bytes,
    ) {
        let gives_key = |json: Json, input| {
            encoder
                .attempt(&json, input)
                .is_ok_and(|it| it.bytes == *key)
        };
        if text.contains(['.', 'e', 'E'])
            && let Ok(number @ Json::Number(_)) = Json::parse(text)
            && gives_key(number, Input::Json)
            && !gives_key(Json::String(text.to_owned()), input)
        {
            let warning = format!("in the key, the text `{text:.100}` is read as a JSON number");
            self.notes.add_kind("key as number", &warning);
        }
    }

    /// Reports what only the gateway's rules accept.
    fn tolerate(&mut self, problem: String) -> Result<(), ConvertError> {
        if !self.options.has_gateway_rules {
            return Err(ConvertError::Invalid(problem));
        }
        self.notes.add(&rules_differ(&problem, "rejects it"));
        Ok(())
    }

    /// Returns the common reading, unless the gateway's rules apply and have another one.
    fn choose(
        &mut self,
        encoder: &PartEncoder,
        common: Attempt,
        by_gateway: impl FnOnce() -> Option<Attempt>,
    ) -> Result<Bytes, ConvertError> {
        let own = self.options.has_gateway_rules.then(by_gateway).flatten();
        let (own, by_cli) = match (own, &common) {
            (Some(Ok(own)), Err(_)) => (own, "rejects it"),
            (Some(Ok(own)), Ok(common)) if own.bytes != common.bytes => {
                (own, "chooses the other, such as 42 instead of \"42\"")
            }
            _ => return encoder.accept(common, self.notes),
        };
        self.notes.add(&rules_differ(
            "the key can be read as a string or as JSON",
            by_cli,
        ));
        encoder.accept(Ok(own), self.notes)
    }
}

/// Tries a second reading. If both fail, an error that names a field is the more useful one.
fn or_else(first: Attempt, second: impl FnOnce() -> Attempt) -> Attempt {
    first.or_else(|first| {
        second().map_err(
            |second| match first.path.is_empty() && !second.path.is_empty() {
                true => second,
                false => first,
            },
        )
    })
}

/// Reads a field's text as a record with only that field, or else as a cell.
fn as_row_or_cell(encoder: &PartEncoder, name: &str, text: &str) -> Attempt {
    let cell = Json::String(text.to_owned());
    let row = Json::Object(vec![(name.to_owned(), cell.clone())]);
    encoder
        .attempt(&row, Input::Text)
        .or_else(|error| or_else(encoder.attempt(&cell, Input::Text), || Err(error)))
}

fn as_string(encoder: &PartEncoder, text: &str) -> Attempt {
    encoder.attempt(&Json::String(text.to_owned()), Input::Json)
}

/// Reads a field's text as a number or a boolean, or else as a string, even if it looks like a
/// JSON string, object or null.
fn as_scalar(encoder: &PartEncoder, text: &str) -> Attempt {
    match Json::parse(text) {
        Ok(json @ (Json::Number(_) | Json::Bool(_))) => {
            or_else(encoder.attempt(&json, Input::Json), || {
                as_string(encoder, text)
            })
        }
        _ => as_string(encoder, text),
    }
}

/// Applies the checks and the options for cells to a key that the schema accepts as a scalar.
fn checked_as_cell(encoder: &PartEncoder, text: &str, scalar: Attempt) -> Attempt {
    let bytes = |attempt: &Attempt| attempt.as_ref().ok().map(|it| it.bytes.clone());
    let cell = Json::String(text.to_owned());
    let converted = encoder.attempt(&cell, Input::Text);
    // Only Avro has types, such as dates, for which a valid number can be a misread cell.
    let is_misread = converted.is_err() && encoder.encoder.schema_type() == "AVRO";
    let depends_on_options = || bytes(&converted) != encoder.without_options(&cell);
    match is_misread || bytes(&converted) == bytes(&scalar) || depends_on_options() {
        true => converted,
        false => scalar,
    }
}

/// Reads text as the gateway does: as a string, or else as JSON. Returns `None` where the order
/// makes no difference.
fn string_first(encoder: &PartEncoder, text: &str) -> Option<Attempt> {
    let json = Json::parse(text).ok()?;
    let (string, typed) = (
        as_string(encoder, text),
        encoder.attempt(&json, Input::Json),
    );
    let is_ambiguous = matches!((&string, &typed), (Ok(a), Ok(b)) if a.bytes != b.bytes);
    (is_ambiguous || !matches!(json, Json::Number(_) | Json::Bool(_))).then(|| string.or(typed))
}
