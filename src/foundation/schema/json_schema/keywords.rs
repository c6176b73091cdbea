//! Reads the keywords of each draft into nodes. Unknown keywords are ignored, and so are malformed
//! ones unless the schema is parsed strictly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Number, Value};

use super::documents::{Documents, Draft, Place, address};
use super::graph::{ANYTHING, Assertions, BOUNDS, CountRange, NOTHING, Node, NodeId};
use super::memory::node_bytes;
use super::pattern::Pattern;
use super::pattern_set::PatternSet;
use super::record::ValueSet;
use super::value::{self, Types};
use crate::common::{InvalidSchema, Strictness, excerpt};
use crate::json::Json;
use crate::text::TimeType;

/// The maximum number of subschemas, including those that are used from dependencies.
const SUBSCHEMAS_MAX: usize = 50_000;
/// The maximum size of the subschemas that are read again for another dynamic scope.
const COPIED_BYTES_MAX: usize = 32 << 20;
/// A longer location loses its beginning.
const LOCATION_BYTES_MAX: usize = 200;

type Parsed<T> = Result<T, InvalidSchema>;

/// Returns the nodes of the top-level schema and of all that it refers to.
pub(super) fn read(documents: Documents<'_>, strictness: Strictness) -> Parsed<Vec<Node>> {
    let root = documents.root();
    if !is_schema(root.json) {
        return Err(InvalidSchema(format!(
            "a JSON Schema must be an object or a boolean, not {}",
            root.json.kind()
        )));
    }
    let mut nodes = vec![Node::default(), Node::default()];
    nodes[NOTHING].assertions.types = Types::NONE;
    let mut reader = Reader {
        documents,
        strictness,
        ids: BTreeMap::from([((address(root.json), 0), nodes.len())]),
        queue: vec![(root, 0, "#".to_owned())],
        patterns: PatternSet::default(),
        scope: 0,
        place: root,
        location: String::new(),
    };

    // A queue, because chains of references can be far longer than the stack allows.
    let (mut seen, mut copied_bytes) = (BTreeSet::new(), 0);
    while let Some((place, scope, location)) = reader.queue.get_mut(nodes.len() - 2) {
        (reader.place, reader.scope, reader.location) = (*place, *scope, std::mem::take(location));
        let node = reader.read_node()?;
        if !seen.insert(address(reader.place.json)) {
            copied_bytes += node_bytes(&node).max(reader.place.json.memory_bytes());
        }
        if copied_bytes > COPIED_BYTES_MAX {
            return Err(too_many_scopes());
        }
        nodes.push(node);
    }
    Ok(nodes)
}

fn too_many_scopes() -> InvalidSchema {
    InvalidSchema("the dynamic anchors combine in too many ways; replace some with $ref".to_owned())
}

struct Reader<'a> {
    documents: Documents<'a>,
    strictness: Strictness,
    /// A subschema has a node for each dynamic scope, so that each reference has one target.
    ids: BTreeMap<(usize, usize), NodeId>,
    /// The subschemas in the order of their ids, after `true` and `false`.
    queue: Vec<(Place<'a>, usize, String)>,
    patterns: PatternSet<'a>,
    /// The subschema that is being read.
    place: Place<'a>,
    scope: usize,
    location: String,
}

impl<'a> Reader<'a> {
    fn read_node(&mut self) -> Parsed<Node> {
        let mut node = Node {
            location: self.location.clone(),
            has_default: self.get("default").is_some(),
            reference: self.reference("$ref")?,
            time_type: match self.get("format").and_then(Json::as_str) {
                Some("date") => Some(TimeType::Date),
                Some("date-time") => Some(TimeType::Timestamp(9)),
                _ => None,
            },
            ..Node::default()
        };
        if *self.place.json == Json::Bool(false) {
            node.reference = Some(NOTHING);
        }
        if self.is_strict() {
            self.schema_map("definitions")?;
            self.schema_map("$defs")?;
            for keyword in ["$schema", "$id", "title", "description"] {
                self.typed(keyword, "a string", Json::as_str)?;
            }
        }

        // Up to draft 7, `$ref` replaces the keywords beside it.
        if node.reference.is_none() || self.draft() > Draft::V7 {
            self.read_values(&mut node.assertions)?;
            self.read_scalars(&mut node.assertions)?;
            self.read_applicators(&mut node)?;
            self.read_object(&mut node)?;
            self.read_dependencies(&mut node)?;
            self.read_array(&mut node)?;
        }
        if let Some(values) = &node.assertions.values {
            let set = ValueSet::new(&Vec::from_iter(values.keys().map(String::as_str)));
            node.allowed_values = Some(set.map_err(|it| self.invalid("enum", &it.reason))?.into());
        }
        Ok(node)
    }

    fn read_values(&self, assertions: &mut Assertions) -> Parsed<()> {
        let named = |json: &Json| Types::named(json.as_str()?);
        let expected = "one or more of null, boolean, integer, number, string, array and object";
        let types = self.typed("type", expected, |json| match json {
            Json::Array(names) if !names.is_empty() => names.iter().map(named).collect(),
            name => named(name),
        })?;
        assertions.types = types.unwrap_or(Types::ALL);
        assertions.needs_integer_literal =
            self.draft() == Draft::V4 && assertions.types & Types::NUMBER == Types::INTEGER;

        assertions.values = self.typed("enum", "an array", |json| match json {
            Json::Array(items) => Some(values(items)),
            _ => None,
        })?;
        if let Some(constant) = self.get("const") {
            let mut constant = values(std::slice::from_ref(constant));
            if let Some(listed) = &assertions.values {
                constant.retain(|identity, _| listed.contains_key(identity));
            }
            assertions.values = Some(constant);
        }
        Ok(())
    }

    fn read_scalars(&mut self, assertions: &mut Assertions) -> Parsed<()> {
        for (inclusive, exclusive) in [(0, 1), (2, 3)] {
            let bounds = &mut assertions.bounds;
            bounds[inclusive] = self.typed(BOUNDS[inclusive], "a number", number)?;
            let keyword = BOUNDS[exclusive];
            if let Some(Json::Bool(is_exclusive)) = self.get(keyword) {
                if self.draft() > Draft::V4 {
                    self.malformed(keyword, "a number, unless $schema names draft 4")?;
                }
                bounds[exclusive] = bounds[inclusive].take_if(|_| *is_exclusive);
            } else {
                bounds[exclusive] = self.typed(keyword, "a number", number)?;
            }
        }
        assertions.multiple_of = self.typed("multipleOf", "a positive number", |json| {
            number(json).filter(|it| value::float(it) > 0.0)
        })?;

        assertions.length = self.count_range("minLength", "maxLength")?;
        if let Some(source) = self.typed("pattern", "a string", Json::as_str)? {
            assertions.pattern = Some(self.pattern("pattern", source)?);
        }
        Ok(())
    }

    fn read_applicators(&mut self, node: &mut Node) -> Parsed<()> {
        node.all_of = self.schema_list("allOf")?;
        node.all_of.extend(self.reference("$recursiveRef")?);
        node.all_of.extend(self.reference("$dynamicRef")?);
        node.any_of = self.schema_list("anyOf")?;
        node.one_of = self.schema_list("oneOf")?;
        node.not = self.schema("not")?;
        if let Some(condition) = self.schema("if")? {
            let then = self.schema("then")?.unwrap_or(ANYTHING);
            node.conditional = Some([condition, then, self.schema("else")?.unwrap_or(ANYTHING)]);
        }
        Ok(())
    }

    fn read_object(&mut self, node: &mut Node) -> Parsed<()> {
        let properties = self.schema_map("properties")?.into_iter();
        node.properties = properties.map(|it| (it.0.to_owned(), it.1)).collect();
        for (source, id) in self.schema_map("patternProperties")? {
            let pattern = self.pattern("patternProperties", source)?;
            node.pattern_properties.push((pattern, id));
        }
        node.additional_properties = self.schema("additionalProperties")?;
        node.unevaluated_properties = self.schema("unevaluatedProperties")?;
        node.property_names = self.schema("propertyNames")?;

        let required = self.typed("required", "an array of strings", names)?;
        node.assertions.required = required.unwrap_or_default();
        node.assertions.property_count = self.count_range("minProperties", "maxProperties")?;
        Ok(())
    }

    fn read_dependencies(&mut self, node: &mut Node) -> Parsed<()> {
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, json) in self.members(keyword)? {
                if let Some(names) = names(json).filter(|_| keyword != "dependentSchemas") {
                    let required = &mut node.assertions.dependent_required;
                    required.insert(name.clone(), names);
                } else if keyword == "dependentRequired" {
                    self.malformed(keyword, "an object of arrays of strings")?;
                } else {
                    let id = self.subschema(json, &format!("{keyword}/{}", excerpt(name)))?;
                    node.dependent_schemas.insert(name.clone(), id);
                }
            }
        }
        Ok(())
    }

    fn read_array(&mut self, node: &mut Node) -> Parsed<()> {
        if let Some(Json::Array(items)) = self.get("items") {
            if self.draft() == Draft::V2020 {
                self.malformed(
                    "items",
                    "a schema: draft 2020-12 has prefixItems for tuples",
                )?;
            }
            node.prefix_items = self.subschemas("items", items)?;
            node.items = self.schema("additionalItems")?;
        } else {
            node.prefix_items = self.schema_list("prefixItems")?;
            node.items = self.schema("items")?;
        }
        node.unevaluated_items = self.schema("unevaluatedItems")?;
        node.contains = self.schema("contains")?;

        let assertions = &mut node.assertions;
        assertions.item_count = self.count_range("minItems", "maxItems")?;
        if node.contains.is_some() {
            assertions.contains_count = self.count_range("minContains", "maxContains")?;
        }
        let is_unique = self.typed("uniqueItems", "a boolean", |json| match json {
            Json::Bool(value) => Some(*value),
            _ => None,
        })?;
        assertions.needs_unique_items = is_unique == Some(true);
        Ok(())
    }

    fn draft(&self) -> Draft {
        self.documents.draft(self.place)
    }

    fn is_strict(&self) -> bool {
        self.strictness == Strictness::Strict && self.documents.dependency(self.place).is_none()
    }

    /// Returns a keyword's value, if the subschema's draft has that keyword.
    fn get(&self, keyword: &str) -> Option<&'a Json> {
        let json = self.place.json.get(keyword)?;
        let drafts = match keyword {
            "dependencies" => Draft::V4..=Draft::V7,
            "const" | "contains" | "propertyNames" => Draft::V6..=Draft::V2020,
            "if" => Draft::V7..=Draft::V2020,
            "$recursiveRef" => Draft::V2019..=Draft::V2019,
            "dependentRequired"
            | "dependentSchemas"
            | "minContains"
            | "maxContains"
            | "unevaluatedItems"
            | "unevaluatedProperties" => Draft::V2019..=Draft::V2020,
            "$dynamicRef" | "prefixItems" => Draft::V2020..=Draft::V2020,
            _ => return Some(json),
        };
        drafts.contains(&self.draft()).then_some(json)
    }

    fn invalid(&self, path: &str, reason: &str) -> InvalidSchema {
        InvalidSchema(format!("at {}/{path}: {reason}", self.location))
    }

    fn malformed(&self, path: &str, expected: &str) -> Parsed<()> {
        match self.is_strict() {
            true => Err(self.invalid(path, &format!("expected {expected}"))),
            false => Ok(()),
        }
    }

    fn typed<T>(
        &self,
        keyword: &str,
        expected: &str,
        convert: impl FnOnce(&'a Json) -> Option<T>,
    ) -> Parsed<Option<T>> {
        match self.get(keyword).map(convert) {
            Some(None) => self.malformed(keyword, expected).map(|()| None),
            converted => Ok(converted.flatten()),
        }
    }

    fn count_range(&self, min: &str, max: &str) -> Parsed<CountRange> {
        let count = |json| {
            let count = value::integer(&number(json)?).filter(|it| *it >= 0)?;
            Some(u64::try_from(count).unwrap_or(u64::MAX))
        };
        Ok(CountRange {
            min: self.typed(min, "a non-negative integer", count)?,
            max: self.typed(max, "a non-negative integer", count)?,
        })
    }

    fn members(&self, keyword: &str) -> Parsed<&'a [(String, Json)]> {
        let members = self.typed(keyword, "an object", |json| match json {
            Json::Object(members) => Some(members.as_slice()),
            _ => None,
        })?;
        Ok(members.unwrap_or_default())
    }

    fn pattern(&mut self, keyword: &str, source: &'a str) -> Parsed<Arc<Pattern>> {
        let pattern = self.patterns.get(source, self.is_strict());
        pattern.map_err(|reason| self.invalid(keyword, &reason))
    }

    fn reference(&mut self, keyword: &str) -> Parsed<Option<NodeId>> {
        let Some(reference) = self.typed(keyword, "a string", Json::as_str)? else {
            return Ok(None);
        };
        let target = self.documents.resolve(self.place, reference);
        let mut target = target.map_err(|reason| self.invalid(keyword, &reason))?;
        if keyword != "$ref" {
            target = self.documents.overridden(self.scope, target, reference);
        }
        if !is_schema(target.json) {
            let reason = format!("the target of {:?} is not a schema", excerpt(reference));
            return Err(self.invalid(keyword, &reason));
        }

        let document = match reference.starts_with('#') {
            true => self.documents.dependency(target).unwrap_or_default(),
            false => "",
        };
        let separator = if reference.contains('#') { "" } else { "#" };
        let location = format!("{}{}{separator}", excerpt(document), excerpt(reference));
        self.enqueue(target, location).map(Some)
    }

    fn schema(&mut self, keyword: &str) -> Parsed<Option<NodeId>> {
        let json = self.get(keyword);
        json.map(|json| self.subschema(json, keyword)).transpose()
    }

    fn schema_list(&mut self, keyword: &str) -> Parsed<Vec<NodeId>> {
        let items = self.typed(keyword, "a non-empty array", |json| match json {
            Json::Array(items) if !items.is_empty() => Some(items.as_slice()),
            _ => None,
        })?;
        self.subschemas(keyword, items.unwrap_or_default())
    }

    fn schema_map(&mut self, keyword: &str) -> Parsed<BTreeMap<&'a str, NodeId>> {
        let mut ids = BTreeMap::new();
        for (name, json) in self.members(keyword)? {
            let path = format!("{keyword}/{}", excerpt(name));
            ids.insert(name.as_str(), self.subschema(json, &path)?);
        }
        Ok(ids)
    }

    fn subschemas(&mut self, keyword: &str, items: &'a [Json]) -> Parsed<Vec<NodeId>> {
        let read = |(index, json)| self.subschema(json, &format!("{keyword}/{index}"));
        items.iter().enumerate().map(read).collect()
    }

    fn subschema(&mut self, json: &'a Json, path: &str) -> Parsed<NodeId> {
        if !is_schema(json) {
            self.malformed(path, "a schema, which is an object or a boolean")?;
            return Ok(ANYTHING);
        }
        let place = self.documents.child(self.place, json);
        self.enqueue(place, format!("{}/{path}", self.location))
    }

    fn enqueue(&mut self, place: Place<'a>, mut location: String) -> Parsed<NodeId> {
        if let Json::Bool(value) = place.json {
            return Ok(if *value { ANYTHING } else { NOTHING });
        }
        let scope = self
            .documents
            .enter(self.scope, place)
            .ok_or_else(too_many_scopes)?;
        if let Some(id) = self.ids.get(&(address(place.json), scope)) {
            return Ok(*id);
        }
        if self.queue.len() == SUBSCHEMAS_MAX {
            return Err(InvalidSchema(format!(
                "the schema has more than {SUBSCHEMAS_MAX} subschemas"
            )));
        }

        if location.len() > LOCATION_BYTES_MAX {
            let start = location.ceil_char_boundary(location.len() - LOCATION_BYTES_MAX);
            location = format!("...{}", &location[start..]);
        }
        let id = self.queue.len() + 2;
        self.ids.insert((address(place.json), scope), id);
        self.queue.push((place, scope, location));
        Ok(id)
    }
}

fn is_schema(json: &Json) -> bool {
    matches!(json, Json::Object(_) | Json::Bool(_))
}

fn number(json: &Json) -> Option<Number> {
    match json {
        Json::Number(text) => text.parse().ok(),
        _ => None,
    }
}

fn names(json: &Json) -> Option<BTreeSet<String>> {
    let Json::Array(items) = json else {
        return None;
    };
    let names = items.iter().map(|it| it.as_str().map(str::to_owned));
    names.collect()
}

/// Omits values with a number that is out of range, which no valid record can contain.
fn values(items: &[Json]) -> BTreeMap<String, Value> {
    let convert = |json: &Json| {
        let value = serde_json::from_str(&json.to_string()).ok()?;
        let mut identity = String::new();
        value::write_identity(&mut identity, &value);
        Some((identity, value))
    };
    items.iter().filter_map(convert).collect()
}
