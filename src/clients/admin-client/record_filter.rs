//! Selects records by key, by contained text and by JSON fields.

use crate::AdminError;
use ottla_protocol::record::Record;
use ottla_schema::Schema;
use ottla_schema::filter::Data;
use regex::bytes::{Regex, RegexBuilder};

use crate::field_filter::FieldFilter;

/// Conditions that a record must all meet. Each matches the stored bytes or the decoded JSON.
#[derive(Debug, Default)]
pub struct RecordFilter {
    key: Option<Vec<u8>>,
    text: Option<Regex>,
    searches_headers: bool,
    fields: Option<FieldFilter>,
}

impl RecordFilter {
    /// Creates a filter for records that have exactly this key, contain this text in any case in
    /// their key or value, and satisfy these conditions on fields.
    ///
    /// # Errors
    /// Fails if the text is too long or the conditions are malformed.
    pub fn new(
        key: Option<&str>,
        text: Option<&str>,
        fields: Option<&str>,
    ) -> Result<Self, AdminError> {
        let compile = |text| {
            RegexBuilder::new(&regex::escape(text))
                .case_insensitive(true)
                .size_limit(1 << 20)
                .build()
        };
        let text = text.map(compile).transpose();
        let text = text.map_err(|_| AdminError::Usage("the search text is too long".to_owned()))?;
        let fields = fields.map(FieldFilter::parse).transpose();
        Ok(Self {
            key: key.map(Vec::from),
            text,
            searches_headers: false,
            fields: fields.map_err(|why| AdminError::Usage(format!("Invalid filter: {why}")))?,
        })
    }

    /// Also searches the names and values of headers for the text.
    #[must_use]
    pub fn searching_headers(mut self) -> Self {
        self.searches_headers = true;
        self
    }

    /// Returns whether the filter has any condition.
    pub fn is_set(&self) -> bool {
        self.key.is_some() || self.text.is_some() || self.fields.is_some()
    }

    /// Returns whether the filter has conditions on fields, which require parsing each record.
    pub fn tests_fields(&self) -> bool {
        self.fields.is_some()
    }

    /// Tests a record. `key_json` and `value_json` are its decoded key and value, if it has
    /// schemas.
    pub fn matches(
        &self,
        record: &Record,
        key_json: Option<&str>,
        value_json: Option<&str>,
    ) -> bool {
        self.matches_with_schemas(record, [key_json, value_json], [None; 2])
    }

    /// Like [`Self::matches`]. With the schemas of the key and the value, dates and times can be compared.
    #[must_use]
    pub fn matches_with_schemas(
        &self,
        record: &Record,
        [key_json, value_json]: [Option<&str>; 2],
        schemas: [Option<&Schema>; 2],
    ) -> bool {
        let decoded = [(key_json, schemas[0]), (value_json, schemas[1])];
        let decoded = decoded.map(|(json, schema)| Some(Data::Decoded(json?, schema)));
        let has_key = |key: &[u8]| {
            // A decoded string matches with or without its quotes.
            let unquoted = |json| serde_json::from_str::<String>(json).ok();
            record.key.as_deref() == Some(key)
                || key_json.is_some_and(|it| it.as_bytes() == key)
                || key_json
                    .and_then(unquoted)
                    .is_some_and(|it| it.as_bytes() == key)
        };

        let headers = record
            .headers
            .iter()
            .filter(|_| self.searches_headers)
            .flat_map(|header| [Some(&header.key), header.value.as_ref()]);
        let mut parts = [record.key.as_ref(), record.value.as_ref()]
            .into_iter()
            .chain(headers)
            .flatten()
            .map(|bytes| &bytes[..])
            .chain(key_json.into_iter().chain(value_json).map(str::as_bytes));
        // Fields are tested first, so that `unseen_fields` covers every tested record.
        let has_fields = |fields: &FieldFilter| fields.matches(record, decoded);
        self.fields.as_ref().is_none_or(has_fields)
            && self.key.as_deref().is_none_or(has_key)
            && self
                .text
                .as_ref()
                .is_none_or(|text| parts.any(|part| text.is_match(part)))
    }

    /// Returns the fields that none of the tested records had. They are probably misspelled.
    pub fn unseen_fields(&self) -> Vec<&str> {
        let fields = self.fields.as_ref();
        fields.map(FieldFilter::unseen_fields).unwrap_or_default()
    }

    /// Returns a warning for each condition whose field never had the type of its operand.
    #[must_use]
    pub fn type_mismatches(&self) -> Vec<String> {
        self.fields
            .iter()
            .flat_map(FieldFilter::type_mismatches)
            .collect()
    }
}
