//! A table's columns, and their form in Iceberg's metadata.

mod evolution;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use evolution::{Evolved, Source};
use ottla_schema::typed::Leaf;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The start of the names of the columns that every table has.
pub(crate) const ENVELOPE_PREFIX: &str = "_kafka_";
pub(crate) const PARTITION: &str = "_kafka_partition";
pub(crate) const TIMESTAMP: &str = "_kafka_timestamp";

const LEAVES: [(&str, Leaf); 10] = [
    ("boolean", Leaf::Boolean),
    ("int", Leaf::Int),
    ("long", Leaf::Long),
    ("float", Leaf::Float),
    ("double", Leaf::Double),
    ("date", Leaf::Date),
    ("timestamptz", Leaf::Timestamp),
    ("timestamp", Leaf::LocalTimestamp),
    ("string", Leaf::String),
    ("binary", Leaf::Binary),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Leaf(Leaf),
    Struct,
    /// Its child is the element.
    List,
    /// Its children are the key and the value.
    Map,
}

/// A field of the table. Only the keys of maps are required.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) children: Vec<Column>,
    /// A comment that another engine has added.
    doc: Option<String>,
}

/// What the schemas have called a column.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Origin {
    /// The highest version that has had the column, with its id and its name for the column.
    version: i32,
    schema: i32,
    name: String,
    /// Earlier names, each with the version from which it means something else.
    former: BTreeMap<String, i32>,
    identities: BTreeSet<String>,
}

/// The union of the schemas that a table has met.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(into = "Stored", try_from = "Stored")]
pub(crate) struct Columns {
    pub(crate) fields: Vec<Column>,
    pub(crate) last_id: i32,
    pub(crate) origins: BTreeMap<i32, Origin>,
}

/// An Iceberg schema, the table's last column id, and the origins by column id.
#[derive(Deserialize, Serialize)]
pub(crate) struct Stored(
    pub(crate) Value,
    pub(crate) i32,
    pub(crate) BTreeMap<i32, Origin>,
);

impl From<Columns> for Stored {
    fn from(columns: Columns) -> Self {
        Self(columns.to_schema(0), columns.last_id, columns.origins)
    }
}

impl TryFrom<Stored> for Columns {
    type Error = String;

    fn try_from(Stored(schema, last_id, origins): Stored) -> Result<Self, String> {
        Ok(Self {
            fields: parse_fields(&schema)?,
            last_id,
            origins,
        })
    }
}

impl Columns {
    pub(crate) fn to_schema(&self, id: i32) -> Value {
        json!({"type": "struct", "schema-id": id, "fields": fields_json(&self.fields)})
    }

    pub(crate) fn id_of(&self, name: &str) -> Option<i32> {
        self.fields
            .iter()
            .find(|it| it.name == name)
            .map(|it| it.id)
    }

    /// Returns whether any column comes from the schema of a value.
    pub(crate) fn is_typed(&self) -> bool {
        self.fields.iter().any(|it| !it.is_envelope())
    }

    /// Removes those columns. Their ids are not used again.
    pub(crate) fn untyped(mut self) -> Self {
        self.fields.retain(Column::is_envelope);
        self.origins.clear();
        self
    }
}

impl Column {
    pub(crate) fn is_envelope(&self) -> bool {
        self.name.starts_with(ENVELOPE_PREFIX)
    }

    /// Returns the type as SQL would show it.
    pub(crate) fn type_name(&self) -> String {
        let children =
            |text: fn(&Self) -> String| Vec::from_iter(self.children.iter().map(text)).join(", ");
        match self.kind {
            Kind::Leaf(leaf) => leaf_name(leaf),
            Kind::Struct => format!(
                "struct<{}>",
                children(|it| format!("{}: {}", it.name, it.type_name()))
            ),
            Kind::List => format!("list<{}>", children(Self::type_name)),
            Kind::Map => format!("map<{}>", children(Self::type_name)),
        }
    }

    fn type_json(&self) -> Value {
        match (self.kind, &self.children[..]) {
            (Kind::Leaf(leaf), _) => leaf_name(leaf).into(),
            (Kind::List, [element]) => json!({
                "type": "list", "element-id": element.id, "element": element.type_json(),
                "element-required": false,
            }),
            (Kind::Map, [key, value]) => json!({
                "type": "map", "key-id": key.id, "key": key.type_json(),
                "value-id": value.id, "value": value.type_json(), "value-required": false,
            }),
            (_, fields) => json!({"type": "struct", "fields": fields_json(fields)}),
        }
    }
}

fn leaf_name(leaf: Leaf) -> String {
    match (leaf, LEAVES.iter().find(|it| it.1 == leaf)) {
        (Leaf::Decimal(precision, scale), _) => format!("decimal({precision}, {scale})"),
        (_, named) => named.expect("all others are listed").0.to_owned(),
    }
}

fn parse_leaf(name: &str) -> Option<Leaf> {
    let Some(arguments) = name.strip_prefix("decimal(") else {
        return LEAVES.iter().find(|it| it.0 == name).map(|it| it.1);
    };
    let (precision, scale) = arguments.strip_suffix(')')?.split_once(',')?;
    let precision = precision
        .trim()
        .parse()
        .ok()
        .filter(|it| (1..=38).contains(it))?;
    Some(Leaf::Decimal(precision, scale.trim().parse().ok()?))
}

fn fields_json(fields: &[Column]) -> Vec<Value> {
    let field = |it: &Column| {
        let mut field =
            json!({"id": it.id, "name": it.name, "required": false, "type": it.type_json()});
        if let Some(doc) = &it.doc {
            field["doc"] = doc.as_str().into();
        }
        field
    };
    fields.iter().map(field).collect()
}

fn parse_fields(of: &Value) -> Result<Vec<Column>, String> {
    let field = |it: &Value| {
        let name = it["name"].as_str().unwrap_or_default();
        let doc = it["doc"].as_str().map(str::to_owned);
        parse(name, &it["id"], &it["type"], &it["required"]).map(|it| Column { doc, ..it })
    };
    let fields = of["fields"].as_array().ok_or("a struct has no fields")?;
    fields.iter().map(field).collect()
}

fn parse(name: &str, id: &Value, kind: &Value, is_required: &Value) -> Result<Column, String> {
    let refused = |why| format!("the column {name:?} {why}");
    if is_required == true {
        return Err(refused("is required"));
    }
    let child = |name: &str| {
        let part = |suffix| &kind[format!("{name}{suffix}")];
        parse(name, part("-id"), part(""), part("-required"))
    };
    let (kind, children) = match kind["type"].as_str() {
        Some("struct") => (Kind::Struct, parse_fields(kind)?),
        Some("list") => (Kind::List, vec![child("element")?]),
        Some("map") => (Kind::Map, vec![child("key")?, child("value")?]),
        _ => {
            let leaf = kind.as_str().and_then(parse_leaf);
            let leaf = leaf.ok_or_else(|| refused("has a type that Ottla does not write"))?;
            (Kind::Leaf(leaf), Vec::new())
        }
    };
    let id = id.as_i64().and_then(|it| it.try_into().ok());
    Ok(Column {
        id: id.ok_or_else(|| refused("has no id"))?,
        name: name.to_owned(),
        kind,
        children,
        doc: None,
    })
}
