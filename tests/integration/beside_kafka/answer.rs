//! Flattens a response into `path = value` fields. List elements are identified by their topic or
//! another key.
//!
//! The order of a list of named elements is a field of its own, `path.order`.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::Bytes;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::marker::Marker;
use ottla_protocol::messages::{FetchResponse, ShareFetchResponse};
use ottla_protocol::record::read_records;
use ottla_protocol::value::Records;
use ottla_protocol::wire::Response;

use crate::beside_kafka::mapping::{Mapping, without_version};
use crate::beside_kafka::recording::Fields;
use crate::codec::debug::{Value, parse};

/// The fields that can identify a list element, in order of preference.
const NAMES: &[&str] = &[
    "api_key",
    "key",
    "resource_name",
    "name",
    "topic",
    "topic_name",
    "partition_index",
    "partition",
    "index",
    "batch_index",
    "node_id",
    "broker_id",
    "group_id",
    "group_instance_id",
    "member_id",
    "log_dir",
    "transactional_id",
    "user",
    "entity_type",
    "subtopology_id",
    "status_code",
];
/// Lists whose elements are one line each.
const IN_ONE_LINE: &[&str] = &[
    "api_keys",
    "supported_features",
    "finalized_features",
    "configs",
    "synonyms",
    "brokers",
    "node_endpoints",
    "acls",
    "entity",
    "values",
    "credential_infos",
];
/// The lists that Kafka returns in random order (for example, by the hash of random ids), by
/// message and list name.
const SHUFFLED: &[(&str, &str)] = &[
    ("DeleteTopicsResponse", "responses"),
    ("JoinGroupResponse", "members"),
    ("DescribeGroupsResponse", "members"),
    ("ShareFetchResponse", "responses"),
    ("ShareAcknowledgeResponse", "responses"),
];
/// Unordered lists whose elements have no identifying field, by message. They are sorted before
/// comparison.
const SORTED: &[(&str, &[&str])] = &[
    ("DescribeAclsResponse", &["resources", "acls"]),
    ("DeleteAclsResponse", &["matching_acls"]),
    (
        "DescribeClientQuotasResponse",
        &["entries", "entity", "values"],
    ),
    ("AlterClientQuotasResponse", &["entries", "entity"]),
    (
        "DescribeUserScramCredentialsResponse",
        &["credential_infos"],
    ),
    ("ListConfigResourcesResponse", &["config_resources"]),
    ("SaslHandshakeResponse", &["mechanisms"]),
];
/// The source of a config with its default value.
const DEFAULT_SOURCE: &str = "5";
/// The maximum decompressed size of a test's records.
const UNPACKED_MAX_BYTES: usize = 16 << 20;

/// Returns the mapped fields of a response of `version`. Without `with_defaults`, a created topic's
/// default configs are left out.
pub fn fields<R: Response + 'static>(
    response: &R,
    version: i16,
    mapping: &mut Mapping,
    with_defaults: bool,
) -> Fields {
    let mut value = parse(&format!("{response:?}"));
    if let Some((_, lists)) = SORTED.iter().find(|(message, _)| *message == R::NAME) {
        sort(&mut value, lists);
    }
    learn(&value, mapping);
    let mut flat = Flat {
        version,
        message: R::NAME,
        mapping,
        with_defaults,
        fields: Fields::new(),
    };
    flat.value("", "", &value);
    if let Some(fetch) = (response as &dyn Any).downcast_ref::<FetchResponse>() {
        flat.records(fetch);
    }
    if let Some(fetch) = (response as &dyn Any).downcast_ref::<ShareFetchResponse>() {
        flat.shared_records(fetch);
    }
    flat.fields
}

/// Sorts the lists of these names, the inner ones first.
fn sort(value: &mut Value, lists: &[&str]) {
    let Value::Struct(fields) = value else { return };
    for (name, field) in fields {
        let Value::List(values) = field else { continue };
        values.iter_mut().for_each(|value| sort(value, lists));
        if lists.contains(&name.as_str()) {
            values.sort_by_cached_key(|value| format!("{value:?}"));
        }
    }
}

/// Learns topic ids from a response that also contains topic names.
fn learn(value: &Value, mapping: &mut Mapping) {
    match value {
        Value::Struct(fields) => {
            if let (Some(Value::Atom(id)), Some(Value::Atom(name))) =
                (fields.get("topic_id"), fields.get("name"))
                && name != "None"
            {
                mapping.learn_topic(id, name.trim_matches('"'));
            }
            fields.values().for_each(|value| learn(value, mapping));
        }
        Value::List(values) => values.iter().for_each(|value| learn(value, mapping)),
        Value::Atom(_) => {}
    }
}

fn is_atom(value: &Value) -> bool {
    matches!(value, Value::Atom(_))
}

/// Whether this field of the structure has this value.
fn has(value: &Value, field: &str, atom: &str) -> bool {
    matches!(value, Value::Struct(fields) if fields.get(field) == Some(&Value::Atom(atom.to_owned())))
}

/// Whether the field is there, and is neither null nor empty.
fn says(fields: &BTreeMap<String, Value>, name: &str) -> bool {
    matches!(fields.get(name), Some(Value::Atom(value)) if !matches!(value.as_str(), "None" | "\"\""))
}

struct Flat<'a> {
    version: i16,
    message: &'static str,
    mapping: &'a mut Mapping,
    with_defaults: bool,
    fields: Fields,
}

impl Flat<'_> {
    fn add(&mut self, path: &str, value: String) {
        let path = without_version(path.trim_start_matches('.'), self.version);
        let before = self.fields.insert(path.clone(), value);
        assert!(before.is_none(), "two fields at {path}");
    }

    fn value(&mut self, path: &str, field: &str, value: &Value) {
        match value {
            // The structure is empty.
            Value::Struct(fields)
                if fields
                    .values()
                    .all(|value| *value == Value::Atom("-1".to_owned())) => {}
            // In share responses, the defaults are 0, which is not a partition's first epoch.
            Value::Struct(_)
                if field == "current_leader"
                    && has(value, "leader_id", "0")
                    && has(value, "leader_epoch", "0") => {}
            Value::List(bytes) if field == "client_instance_id" => {
                let is_zero = bytes.iter().all(|it| *it == Value::Atom("0".to_owned()));
                self.add(path, if is_zero { "none" } else { "an id" }.to_owned());
            }
            // `shared_records` adds these.
            Value::List(_) if field == "acquired_records" => {}
            Value::Struct(fields) => {
                // The path already contains the field that identifies the element.
                let named = path
                    .ends_with(']')
                    .then(|| NAMES.iter().find(|name| says(fields, name)))
                    .flatten();
                for (name, value) in fields
                    .iter()
                    .filter(|(name, _)| Some(&name.as_str()) != named)
                {
                    self.value(&format!("{path}.{name}"), name, value);
                }
            }
            Value::List(values) if values.is_empty() => self.add(path, "none".to_owned()),
            Value::List(values) if values.iter().all(|value| matches!(value, Value::Atom(_))) => {
                let said: Vec<_> = values
                    .iter()
                    .map(|value| self.scalar(path, field, value))
                    .collect();
                self.add(path, format!("[{}]", said.join(", ")));
            }
            Value::List(values) => {
                let leaves_out =
                    path.starts_with(".topics[") && field == "configs" && !self.with_defaults;
                let is_told =
                    |value: &&Value| !(leaves_out && has(value, "config_source", DEFAULT_SOURCE));
                self.list(
                    path,
                    field,
                    &values.iter().filter(is_told).collect::<Vec<_>>(),
                );
            }
            Value::Atom(_) => {
                let said = self.scalar(path, field, value);
                self.add(path, said);
            }
        }
    }

    fn list(&mut self, path: &str, field: &str, values: &[&Value]) {
        let mut names: Vec<String> = Vec::new();
        for value in values {
            let mut name = self.name_of(value);
            while names.contains(&name) {
                name.push('\'');
            }
            let path = format!("{path}[{name}]");
            match value {
                Value::Struct(fields)
                    if IN_ONE_LINE.contains(&field) && fields.values().all(is_atom) =>
                {
                    let said = self.in_one_line(&path, fields);
                    self.add(&path, said);
                }
                value => self.value(&path, field, value),
            }
            names.push(name);
        }
        let order = without_version(&names.join(" "), self.version);
        if names.len() > 1 && !SHUFFLED.contains(&(self.message, field)) {
            self.add(&format!("{path}.order"), order);
        }
    }

    fn in_one_line(&mut self, path: &str, fields: &BTreeMap<String, Value>) -> String {
        let named = NAMES.iter().find(|name| says(fields, name));
        let fields = fields
            .iter()
            .filter(|(name, _)| Some(&name.as_str()) != named);
        let said: Vec<_> = fields
            .map(|(name, value)| format!("{name}: {}", self.scalar(path, name, value)))
            .collect();
        said.join(", ")
    }

    /// The name of a list's element.
    fn name_of(&mut self, element: &Value) -> String {
        let Value::Struct(fields) = element else {
            return String::new();
        };
        if let Some(name) = NAMES.iter().find(|name| says(fields, name))
            && let Value::Atom(value) = &fields[*name]
        {
            let said = self.mapping.value("", name, value, self.version);
            return said.trim_matches('"').to_owned();
        }
        if let Some(Value::Atom(id)) = fields.get("topic_id")
            && let Some(name) = self.mapping.topic(id)
        {
            return name.to_owned();
        }
        String::new()
    }

    fn scalar(&mut self, path: &str, field: &str, value: &Value) -> String {
        let Value::Atom(value) = value else {
            panic!("{path} is no scalar")
        };
        if field.ends_with("error_code") {
            return ErrorCode(value.parse().expect("a code is a number"))
                .name()
                .to_owned();
        }
        let is_of_streams = self.message.starts_with("StreamsGroup");
        // The version of a topology is not a leader epoch.
        if is_of_streams && field == "epoch" {
            return value.clone();
        }
        // Kafka's share and streams group epochs depend on the timing of its background work.
        if (self.message.starts_with("ShareGroup") || is_of_streams)
            && field != "endpoint_information_epoch"
            && field.ends_with("_epoch")
            && value.parse().is_ok_and(|epoch: i32| epoch > 0)
        {
            return "positive".to_owned();
        }
        self.mapping.value(path, field, value, self.version)
    }

    /// Adds each partition's acquired ranges, and the base offsets of its batches.
    fn shared_records(&mut self, fetch: &ShareFetchResponse) {
        for topic in &fetch.responses {
            let id = topic.topic_id.to_string();
            let name = self.mapping.topic(&id).unwrap_or_default().to_owned();
            for partition in &topic.partitions {
                let path = format!(
                    "responses[{name}].partitions[{}]",
                    partition.partition_index
                );
                let ranges: Vec<_> = partition
                    .acquired_records
                    .iter()
                    .map(|range| {
                        let (first, last) = (range.first_offset, range.last_offset);
                        format!("{first}-{last} delivery {}", range.delivery_count)
                    })
                    .collect();
                self.add(
                    &format!("{path}.acquired"),
                    format!("[{}]", ranges.join(", ")),
                );

                let offsets: Vec<_> = batches(&partition.records)
                    .into_iter()
                    .map(|mut fields| fields.remove(0).1)
                    .collect();
                self.add(
                    &format!("{path}.batches"),
                    format!("[{}]", offsets.join(", ")),
                );
            }
        }
    }

    /// Adds the fields of each partition's batches.
    fn records(&mut self, fetch: &FetchResponse) {
        for topic in &fetch.responses {
            let id = topic.topic_id.to_string();
            let name = self
                .mapping
                .topic(&id)
                .map_or_else(|| topic.topic.to_string(), str::to_owned);
            for partition in &topic.partitions {
                let batches = partition.records.as_ref().map(batches).unwrap_or_default();
                for (number, batch) in batches.iter().enumerate() {
                    let path = format!(
                        "responses[{name}].partitions[{}].batch {number}",
                        partition.partition_index
                    );
                    for (field, value) in batch {
                        let value = self.mapping.value(&path, field, value, self.version);
                        self.add(&format!("{path}.{field}"), value);
                    }
                }
            }
        }
    }
}

/// Converts each batch to its header fields plus one field for its records.
fn batches(records: &Records) -> Vec<Vec<(&'static str, String)>> {
    let mut rest = records.clone().into_bytes();
    let mut found = Vec::new();
    while !rest.is_empty() {
        let header = match BatchHeader::parse(&rest) {
            Ok(header) if header.size_bytes() <= rest.len() => header,
            _ => {
                // A batch may be cut where the limit was reached.
                found.push(vec![("bytes", format!("{} of a batch", rest.len()))]);
                break;
            }
        };
        let batch = rest.split_to(header.size_bytes());
        let mut fields = vec![
            ("base_offset", header.base_offset.to_string()),
            ("leader_epoch", header.leader_epoch.to_string()),
            ("attributes", format!("{:#04x}", header.attributes)),
            ("last_offset_delta", header.last_offset_delta.to_string()),
            ("timestamp", header.max_timestamp.to_string()),
            ("producer_id", header.producer_id.to_string()),
            ("producer_epoch", header.producer_epoch.to_string()),
        ];
        let sequence = header.base_sequence.to_string();
        match Marker::decode(&batch) {
            Some(marker) => fields.extend([
                (
                    "marker",
                    if marker.commits { "commit" } else { "abort" }.to_owned(),
                ),
                ("marker_sequence", sequence),
                ("coordinator_epoch", marker.coordinator_epoch.to_string()),
            ]),
            None => fields.extend([("base_sequence", sequence), ("records", contents(&batch))]),
        }
        found.push(fields);
    }
    found
}

/// Formats the keys and values of a batch. Long ones are shown as their length.
fn contents(batch: &Bytes) -> String {
    let short = |bytes: Option<Bytes>| match bytes {
        None => "null".to_owned(),
        Some(bytes) if bytes.len() > 16 => format!("{} bytes", bytes.len()),
        Some(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
    };
    let mut said = String::new();
    for record in read_records(batch, UNPACKED_MAX_BYTES).expect("a stored batch is readable") {
        let record = record.expect("a stored record is readable");
        write!(said, "({}: {})", short(record.key), short(record.value))
            .expect("a string takes everything");
    }
    said
}
