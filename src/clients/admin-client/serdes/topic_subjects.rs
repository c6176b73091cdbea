//! Finds the subjects that describe a topic, so that a writer can warn about other encodings.

use ottla_client::Client;
use ottla_protocol::api::ApiKey;
use ottla_protocol::record::Record;
use ottla_schema::framing::{Framed, SchemaRef};
use serde::Deserialize;
use tokio::time::{Duration, Instant, timeout_at};

use super::Part;
use crate::registry::{self, Registry, escape};

/// How long a write may wait for another registry, which has just responded with a schema.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// How a key or a value is encoded, as far as a reader can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// It names no schema.
    Plain,
    /// It names this schema id.
    Id(i32),
}

/// The encodings of a record that is about to be written.
#[derive(Clone, Copy, Debug)]
pub struct RecordParts {
    /// Whether it has a key and no value.
    pub is_tombstone: bool,
    encodings: [Option<Encoding>; 2],
}

impl RecordParts {
    /// Examines a key and a value. `header` returns the value of the last header of a name.
    pub fn new<'a>(
        parts: [Option<&'a [u8]>; 2],
        header: impl Fn(&str) -> Option<&'a [u8]>,
    ) -> Self {
        let encoding =
            |part: Part| match Framed::parse(header(part.header()), parts[part as usize]?)
                .map(|it| it.schema)
            {
                None => Some(Encoding::Plain),
                Some(SchemaRef::Id(id)) => Some(Encoding::Id(id)),
                Some(SchemaRef::Guid(_)) => None,
            };
        Self {
            is_tombstone: matches!(parts, [Some(_), None]),
            encodings: Part::BOTH.map(encoding),
        }
    }

    /// Examines a record.
    #[must_use]
    pub fn of(record: &Record) -> Self {
        let header = |name: &str| {
            record
                .headers
                .iter()
                .rfind(|it| it.key == name)?
                .value
                .as_deref()
        };
        Self::new([record.key.as_deref(), record.value.as_deref()], header)
    }

    /// Returns the encoding of a part, unless that is null or names a GUID.
    #[must_use]
    pub const fn encoding(self, part: Part) -> Option<Encoding> {
        self.encodings[part as usize]
    }
}

#[derive(Clone, Debug, Deserialize)]
struct Subject {
    subject: String,
    /// The sorted ids of its versions, if they are known.
    ids: Option<Vec<i32>>,
}

/// The subjects `TOPIC-key` and `TOPIC-value` in the topic's context, if they have a version.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct TopicSubjects {
    key: Option<Subject>,
    value: Option<Subject>,
}

impl TopicSubjects {
    /// Asks the cluster once. A failure finds none, because it must not affect the write.
    pub async fn find(client: &mut Client, topic: &str) -> Self {
        // Apache Kafka has no registry.
        let connection = client.any().await;
        if !connection.is_ok_and(|it| it.version(ApiKey::OttlaTenant).is_ok()) {
            return Self::default();
        }
        let target = format!("/topics/{}/subjects", escape(topic));
        let found = registry::call(client, "GET", &target, None).await;
        found.unwrap_or_default()
    }

    /// Asks any other registry, and gives up on one that is slow.
    pub async fn find_in(registry: &mut dyn Registry, topic: &str) -> Self {
        let (mut subjects, deadline) = (Self::default(), Instant::now() + LOOKUP_TIMEOUT);
        for part in Part::BOTH {
            let subject = format!("{topic}-{}", part.name());
            let latest = registry::version(registry, &subject, "latest", false);
            let Ok(latest) = timeout_at(deadline, latest).await else {
                break;
            };
            *subjects.of(part) = latest.ok().map(|_| Subject { subject, ids: None });
        }
        subjects
    }

    fn of(&mut self, part: Part) -> &mut Option<Subject> {
        match part {
            Part::Key => &mut self.key,
            Part::Value => &mut self.value,
        }
    }

    /// Returns a warning, at most once for each part, if its subject describes another encoding.
    /// `advice` gets that subject.
    pub fn take_warning(
        &mut self,
        part: Part,
        encoding: Encoding,
        advice: impl FnOnce(&str) -> String,
    ) -> Option<String> {
        let Subject { subject, .. } = self.of(part).take_if(|it| match (encoding, &it.ids) {
            (Encoding::Plain, _) => true,
            (Encoding::Id(id), Some(ids)) => ids.binary_search(&id).is_err(),
            (Encoding::Id(_), None) => false,
        })?;
        let has = match encoding {
            Encoding::Plain => "no schema id".to_owned(),
            Encoding::Id(id) => format!("the foreign schema id {id}"),
        };
        let effect = match part {
            Part::Key => "it neither replaces nor erases a key of that schema",
            Part::Value => "consumers that expect that schema fail on it",
        };
        Some(format!(
            "the {} has {has}, but subject {subject} describes this topic, so {effect}: {}",
            part.name(),
            advice(&subject)
        ))
    }
}
