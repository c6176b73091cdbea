//! Converts the rows, JSON values and keys of one input, and collects the warnings.
//! The schema's encoder gives a CSV cell its type, for example in `schema/avro/scalars`.

use bytes::Bytes;
use ottla_admin_client::serdes::{Encoder, Encoding, Part, RecordParts, TopicSubjects};
use ottla_schema::Input;
use ottla_schema::json::Json;
use serde::Serializer as _;

use crate::encoding::{ConvertError, PartEncoder};
use crate::key::KeyRules;
use crate::notes::Notes;
use crate::options::{Frontend, Options};
use crate::table::TableRow;

/// Converts one input. A key or value without a schema stays text. Callers add the place to errors.
#[derive(Clone)]
pub struct Converter {
    /// The warnings so far.
    pub notes: Notes,
    /// The subjects of the topic that is written to.
    pub subjects: TopicSubjects,
    options: Options,
    key: Option<PartEncoder>,
    value: Option<PartEncoder>,
    /// The number of keys that were taken from the key field, and how many of them were null.
    field_keys: u64,
    null_keys: u64,
}

impl Converter {
    /// Creates a converter with the schemas of keys and of values.
    #[must_use]
    pub fn new(options: Options, key: Option<Encoder>, value: Option<Encoder>) -> Self {
        let mut notes = Notes::default();
        for warning in key.iter().chain(&value).flat_map(|it| &it.warning) {
            notes.add(warning);
        }
        Self {
            notes,
            subjects: TopicSubjects::default(),
            key: key.map(|it| PartEncoder::new(it, Part::Key, &options)),
            value: value.map(|it| PartEncoder::new(it, Part::Value, &options)),
            options,
            field_keys: 0,
            null_keys: 0,
        }
    }

    /// Returns the options.
    #[must_use]
    pub const fn options(&self) -> &Options {
        &self.options
    }

    /// Returns the schema of keys or values.
    #[must_use]
    pub fn encoder(&self, part: Part) -> Option<&Encoder> {
        let encoder = match part {
            Part::Key => &self.key,
            Part::Value => &self.value,
        };
        encoder.as_ref().map(|it| &it.encoder)
    }

    /// Returns the header to remove when a part is encoded: consumers would prefer the schema that
    /// it names to the new one.
    #[must_use]
    pub fn outdated_header(&self, part: Part) -> Option<&'static str> {
        self.encoder(part).map(|_| part.header())
    }

    /// Warns if a record, as it will be stored, is encoded differently from the topic's others.
    pub fn check_record(&mut self, record: RecordParts) {
        for part in Part::BOTH {
            if let Some(encoding) = record.encoding(part)
                && let Some(warning) = self.take_schema_warning(part, encoding)
            {
                self.notes.add(&warning);
            }
        }
        if let Some(key) = self.key.as_mut().filter(|_| record.is_tombstone)
            && std::mem::take(&mut key.encoder.may_miss_keys)
        {
            let option = match self.options.frontend {
                Frontend::Gateway => "the parameter key_schema_version",
                _ => "`ottla produce --key-schema-version`",
            };
            self.notes.add(&format!(
                "this tombstone erases only a key with schema id {}, but the key's subject has \
                 earlier versions: write one for each with {option}",
                key.encoder.id
            ));
        }
    }

    /// Returns a warning, at most once for each part, if its subject describes another encoding.
    pub fn take_schema_warning(&mut self, part: Part, encoding: Encoding) -> Option<String> {
        let advice = |subject: &str| self.options.frontend.schema_advice(part, subject);
        self.subjects.take_warning(part, encoding, advice)
    }

    /// Returns an upper bound of the memory that converting a key or a JSON value needs.
    #[must_use]
    pub fn memory_bytes(&self, text: &[u8]) -> usize {
        let encoders = [&self.key, &self.value].into_iter().flatten();
        let encoding = encoders.map(|it| it.encoder.encoding_bytes(text)).max();
        encoding.unwrap_or_else(|| Json::tree_bytes(text))
    }

    /// Returns the same for a row, any of whose cells can hold JSON.
    #[must_use]
    pub fn row_bytes(&self, row: &TableRow) -> usize {
        if self.key.is_none() && self.value.is_none() {
            return 0;
        }
        let texts = row
            .cells
            .iter()
            .flat_map(|(name, cell)| [name, ":", cell, ","]);
        self.memory_bytes(texts.collect::<String>().as_bytes())
    }

    /// Encodes a key or value that is JSON.
    ///
    /// # Errors
    /// Fails if there is a schema, and the text is not JSON that matches it.
    pub fn json(&mut self, part: Part, text: Bytes) -> Result<Bytes, ConvertError> {
        let encoder = match part {
            Part::Key => &self.key,
            Part::Value => &self.value,
        };
        let Some(encoder) = encoder else {
            return Ok(text);
        };
        let json = encoder.parse(&text, &mut self.notes)?;
        encoder.accept(encoder.attempt(&json, Input::Json), &mut self.notes)
    }

    /// Encodes a key that is JSON, or a string without quotes.
    ///
    /// # Errors
    /// Fails if neither matches the schema.
    pub fn text_key(&mut self, text: Bytes) -> Result<Bytes, ConvertError> {
        self.key_rules().of_text(text)
    }

    /// Returns the key of a JSON value, if the options name a key field and that is not null.
    ///
    /// # Errors
    /// Fails if the field is missing or cannot be a key.
    pub fn field_key(&mut self, json: &[u8]) -> Result<Option<Bytes>, ConvertError> {
        let key = self.key_rules().of_field(json)?;
        Ok(self.counted(key))
    }

    /// Returns the key and the value of a table's row.
    ///
    /// # Errors
    /// Names the field whose cell does not match the schema.
    pub fn row(&mut self, row: TableRow) -> Result<(Option<Bytes>, Bytes), ConvertError> {
        let key = row.key.map(|cell| self.key_rules().of_cell(cell));
        let key = self.counted(key.transpose()?.flatten());

        let Some(encoder) = &self.value else {
            let cells = row.cells.iter();
            let members = cells
                .map(|(name, cell)| (name, (!self.options.text.is_null(cell)).then_some(cell)));
            let mut object = Vec::new();
            serde_json::Serializer::new(&mut object)
                .collect_map(members)
                .expect("writing to a Vec cannot fail");
            return Ok((key, object.into()));
        };
        let cells = row.cells.into_iter();
        let object = Json::Object(
            cells
                .map(|(name, cell)| (name, Json::String(cell)))
                .collect(),
        );
        let value = encoder.accept(encoder.attempt(&object, Input::Text), &mut self.notes)?;
        Ok((key, value))
    }

    /// Returns the remaining warnings at the end of the input.
    pub fn finish(&mut self) -> Vec<String> {
        let mut warnings = self.notes.finish();
        if let (Some(field), nulls @ 1..) = (&self.options.key_field, self.null_keys) {
            warnings.push(format!(
                "records without a key because `{field}` is empty: {nulls} of {}",
                self.field_keys
            ));
        }
        warnings
    }

    fn key_rules(&mut self) -> KeyRules<'_> {
        KeyRules {
            options: &self.options,
            encoder: self.key.as_ref(),
            notes: &mut self.notes,
        }
    }

    fn counted(&mut self, key: Option<Bytes>) -> Option<Bytes> {
        self.field_keys += 1;
        self.null_keys += u64::from(key.is_none());
        key
    }
}

/// A record that was typed into a form.
#[derive(Debug)]
pub struct FormRecord {
    /// The key to store.
    pub key: Option<Bytes>,
    /// The value to store.
    pub value: Option<Bytes>,
    /// What may have been meant differently.
    pub warnings: Vec<String>,
    /// How the record differs from what the topic's subjects describe.
    pub schema_warnings: Vec<String>,
}

/// Encodes one key and one value like a line of `ottla produce`. Each comes with its schema, if it
/// has one, and null stays null.
///
/// # Errors
/// Names the part and the field that does not match its schema.
pub fn encode_form(
    (key, key_encoder): (Option<Bytes>, Option<Encoder>),
    (value, value_encoder): (Option<Bytes>, Option<Encoder>),
    headers: &[(String, Option<Vec<u8>>)],
    subjects: TopicSubjects,
) -> Result<FormRecord, ConvertError> {
    let options = Options {
        frontend: Frontend::Console,
        ..Options::default()
    };
    let mut converter = Converter::new(options, key_encoder, value_encoder);
    let key = key.map(|it| converter.text_key(it)).transpose()?;
    let value = value.map(|it| converter.json(Part::Value, it));
    let value = value.transpose()?;
    let warnings = converter.finish();
    converter.subjects = subjects;
    let header = |name: &str| headers.iter().rfind(|it| it.0 == name)?.1.as_deref();
    converter.check_record(RecordParts::new([key.as_deref(), value.as_deref()], header));
    Ok(FormRecord {
        key,
        value,
        warnings,
        schema_warnings: converter.finish(),
    })
}
