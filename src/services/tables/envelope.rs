//! The columns that every table has, beside those of the values' schemas.

use std::sync::LazyLock;

use ottla_protocol::record::Record;
use ottla_schema::PayloadError;
use ottla_schema::typed::{Layout, Leaf, Member, Node, Scalar, Shape, Visited, Visitor};

use crate::columns::{Columns, Evolved, PARTITION, Source, TIMESTAMP};
use crate::error::Result;
use crate::progress::changed;

/// Their nodes are their positions here.
const SCALARS: [(&str, Leaf); 7] = [
    (PARTITION, Leaf::Int),
    ("_kafka_offset", Leaf::Long),
    (TIMESTAMP, Leaf::Timestamp),
    ("_kafka_key", Leaf::Binary),
    ("_kafka_value", Leaf::Binary),
    ("_kafka_schema_id", Leaf::Int),
    ("_kafka_error", Leaf::String),
];
const HEADER_KEY: Node = SCALARS.len();
const HEADER_VALUE: Node = HEADER_KEY + 1;
const HEADER: Node = HEADER_KEY + 2;
const HEADERS: Node = HEADER_KEY + 3;

pub(crate) static LAYOUT: LazyLock<Layout> = LazyLock::new(|| {
    let members = SCALARS
        .iter()
        .zip(0..)
        .map(|(it, node)| Member::new(it.0, node));
    let others = [
        Shape::Leaf(Leaf::String),
        Shape::Leaf(Leaf::Binary),
        Shape::Struct(vec![
            Member::new("key", HEADER_KEY),
            Member::new("value", HEADER_VALUE),
        ]),
        Shape::List(HEADER),
        Shape::Struct(
            members
                .chain([Member::new("_kafka_headers", HEADERS)])
                .collect(),
        ),
    ];
    let mut layout = Layout::default();
    for shape in SCALARS.iter().map(|it| Shape::Leaf(it.1)).chain(others) {
        layout.add(shape).expect("there are few nodes");
    }
    layout
});

/// Adds the envelope's columns that are missing.
pub(crate) fn add_to(columns: &Columns) -> Result<Evolved> {
    columns.evolve(&LAYOUT, Source::Envelope).map_err(changed)
}

pub(crate) struct Envelope<'a> {
    pub(crate) partition: i32,
    pub(crate) record: &'a Record,
    /// The schema that has decoded the value. Otherwise the row has the value's bytes.
    pub(crate) schema_id: Option<i32>,
    pub(crate) error: Option<&'a str>,
}

impl Envelope<'_> {
    pub(crate) fn visit(&self, visitor: &mut impl Visitor) -> Visited {
        fn put(
            visitor: &mut impl Visitor,
            node: Node,
            value: Option<Scalar<'_>>,
        ) -> Result<(), PayloadError> {
            match value {
                Some(value) => visitor.scalar(node, value),
                None => visitor.null(node),
            }
        }
        let record = self.record;
        // Kafka's -1 means that there is no timestamp.
        let micros = record
            .timestamp
            .checked_mul(1_000)
            .filter(|_| record.timestamp != -1);
        let values = [
            Some(Scalar::Integer(self.partition.into())),
            Some(Scalar::Integer(record.offset)),
            micros.map(Scalar::Integer),
            record.key.as_deref().map(Scalar::Bytes),
            record
                .value
                .as_deref()
                .filter(|_| self.schema_id.is_none())
                .map(Scalar::Bytes),
            self.schema_id.map(|it| Scalar::Integer(it.into())),
            self.error.map(|it| Scalar::Bytes(it.as_bytes())),
        ];
        for (node, value) in values.into_iter().enumerate() {
            put(visitor, node, value)?;
        }
        visitor.begin(HEADERS)?;
        for header in &record.headers {
            visitor.item(HEADERS);
            visitor.begin(HEADER)?;
            visitor.scalar(
                HEADER_KEY,
                Scalar::Bytes(String::from_utf8_lossy(&header.key).as_bytes()),
            )?;
            put(
                visitor,
                HEADER_VALUE,
                header.value.as_deref().map(Scalar::Bytes),
            )?;
            visitor.end(HEADER)?;
        }
        visitor.end(HEADERS)
    }
}
