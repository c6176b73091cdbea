//! Extracts a record key from a field of a JSON object.

use std::fmt;

use bytes::Bytes;
use serde::Deserializer;
use serde::de::{Error, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

use crate::record_json::problem;

/// Returns the value of a string or integer field as the key, or `None` if the field is null.
pub(super) fn key(json: &[u8], field: &str) -> Result<Option<Bytes>, String> {
    let found = serde_json::Deserializer::from_slice(json).deserialize_map(Field(field));
    match found.map_err(|error| problem(&error))? {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.into())),
        // Accept only integers: a float has many spellings, which would produce different keys.
        Value::Number(number) if !number.is_f64() => Ok(Some(number.to_string().into())),
        _ => Err(format!(
            "the key `{field}` must be a string, an integer of at most 64 bits, or null"
        )),
    }
}

struct Field<'a>(&'a str);

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Value;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "an object with the field `{}` of --key-field", self.0)
    }

    fn visit_map<M: MapAccess<'de>>(self, mut object: M) -> Result<Value, M::Error> {
        let in_field = |error: M::Error| M::Error::custom(format!("the key `{}`: {error}", self.0));
        let mut found = None;
        while let Some(name) = object.next_key::<String>()? {
            if name != self.0 {
                object.next_value::<IgnoredAny>()?;
            } else if found
                .replace(object.next_value().map_err(in_field)?)
                .is_some()
            {
                return Err(M::Error::custom(format!(
                    "the field `{name}` of --key-field appears twice"
                )));
            }
        }
        let hint = if self.0.contains('.') {
            ": it must be a top-level field, not a nested one"
        } else {
            ""
        };
        found.ok_or_else(|| {
            M::Error::custom(format!(
                "the field `{}` of --key-field is missing{hint}",
                self.0
            ))
        })
    }
}
