//! Parses the text of a schema. It recurses only as deep as the JSON is nested.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use super::logical::Logical;
use super::model::{
    Enum, Field, Id, Kind, Named, Node, PRIMITIVES, Properties, Record, Types, Union,
};
use super::names::{NAME_BYTES_MAX, Name, is_identifier, quoted};
use super::numbers::{self, Overflow};
use super::{defaults, redefinition};
use crate::common::{InvalidSchema, Strictness};
use crate::json::Json;

/// The largest fixed type that Java accepts.
const FIXED_BYTES_MAX: usize = (1 << 31) - 9;

/// The keys of a type that are not custom properties, whether or not the type uses them.
const TYPE_KEYS: [&str; 10] = [
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "symbols",
    "items",
    "values",
    "size",
];
const FIELD_KEYS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

type Parsed<T> = Result<T, InvalidSchema>;

/// Adds the types of one schema to `types`, and returns its root.
pub(super) fn parse(types: &mut Types, text: &str, strictness: Strictness) -> Parsed<Id> {
    let json = Json::parse_with_comments(text).map_err(|it| InvalidSchema(it.to_string()))?;
    let first_new = types.nodes.len();
    let mut parser = Parser {
        types,
        is_strict: strictness == Strictness::Strict,
        place: Place::default(),
        undefined: BTreeMap::new(),
        open: BTreeSet::new(),
    };
    let root = parser.schema(&json, &Arc::default())?;

    if let Some((id, place)) = parser.undefined.pop_first() {
        let name = parser.types[id].label().quoted();
        return Err(place.error(&format!("the type {name} is not defined")));
    }
    for id in first_new..types.nodes.len() {
        redefinition::check(types, id)?;
    }
    if strictness == Strictness::Strict {
        defaults::check(types, first_new)?;
    }
    Ok(types.first_definition(root))
}

/// The innermost named type and field around the parser's position.
#[derive(Clone, Default)]
struct Place<'a> {
    named: Option<Name>,
    field: Option<&'a str>,
}

impl Place<'_> {
    fn error(&self, reason: &str) -> InvalidSchema {
        InvalidSchema(match (&self.named, self.field) {
            (Some(name), Some(field)) => {
                format!("field {} of {}: {reason}", quoted(field), name.quoted())
            }
            (Some(name), None) => format!("type {}: {reason}", name.quoted()),
            (None, _) => reason.to_owned(),
        })
    }
}

struct Parser<'a> {
    types: &'a mut Types,
    is_strict: bool,
    place: Place<'a>,
    /// The types that are used but not yet defined, with the place of the first use.
    undefined: BTreeMap<Id, Place<'a>>,
    /// The first definitions of the names whose definition has begun but not ended.
    open: BTreeSet<Id>,
}

impl<'a> Parser<'a> {
    fn fail<T>(&self, reason: &str) -> Parsed<T> {
        Err(self.place.error(reason))
    }

    fn schema(&mut self, json: &'a Json, space: &Arc<str>) -> Parsed<Id> {
        let type_name = match json {
            Json::String(name) => return self.reference(name, space),
            Json::Array(branches) => return self.union(branches, space),
            Json::Object(_) => self.text(json, "type")?,
            _ => {
                let found = json.kind();
                return self.fail(&format!(
                    "a type must be a name, an object or an array, not {found}"
                ));
            }
        };
        let kind = match (type_name, primitive(type_name)) {
            ("record" | "error" | "enum" | "fixed", _) => {
                return self.definition(json, type_name, space);
            }
            ("array", _) => Kind::Array(self.schema(self.member(json, "items")?, space)?),
            ("map", _) => Kind::Map(self.schema(self.member(json, "values")?, space)?),
            (_, Some(id)) => self.types[id].kind.clone(),
            (_, None) => return self.reference(type_name, space),
        };
        let node = self.node(json, kind)?;
        Ok(self.types.add(node))
    }

    fn node(&self, json: &Json, kind: Kind) -> Parsed<Node> {
        let is_enum = matches!(kind, Kind::Enum(_));
        let properties = properties(json, |key| {
            TYPE_KEYS.contains(&key) || (is_enum && key == "default")
        });
        // Java clients could not parse the schema.
        if self.is_strict
            && matches!(kind, Kind::Record(_) | Kind::Array(_) | Kind::Map(_))
            && let Some((key, _)) = properties.iter().find(|it| numbers::has_big_integer(&it.1))
        {
            let key = quoted(key);
            return self.fail(&format!("the property {key} has an integer beyond 64 bits"));
        }
        let size = match kind {
            Kind::Fixed(size) => Some(size),
            _ => None,
        };
        Ok(Node {
            logical: Logical::of(json, kind.name(), size),
            kind,
            named: None,
            properties,
        })
    }

    /// Resolves a name. A finished definition in the null namespace takes precedence over an
    /// unfinished or later one in the enclosing namespace.
    fn reference(&mut self, text: &str, space: &Arc<str>) -> Parsed<Id> {
        if let Some(id) = primitive(text) {
            return Ok(id);
        }
        if text.rfind('.') == Some(0) {
            return self.fail(&format!("the type {} is not defined", quoted(text)));
        }
        let name = self.name(text, space)?;
        let finished = self.finished(&name);
        if let Some(id) = finished.or_else(|| self.finished(&Name::absolute(text))) {
            return Ok(id);
        }
        self.types.has_forward_references = true;
        Ok(self.declare(&name))
    }

    fn finished(&self, name: &Name) -> Option<Id> {
        let id = self.types.names.get(name)?;
        (!self.open.contains(id) && !self.undefined.contains_key(id)).then_some(*id)
    }

    /// Returns the id of a name's first definition, and reserves one if the name is new.
    fn declare(&mut self, name: &Name) -> Id {
        if let Some(id) = self.types.names.get(name) {
            return *id;
        }
        let mut placeholder = Node::new(Kind::Null);
        placeholder.named = Some(Box::new(Named {
            name: name.clone(),
            doc: None,
            aliases: Vec::new(),
        }));
        let id = self.types.add(placeholder);
        self.types.names.insert(name.clone(), id);
        self.undefined.insert(id, self.place.clone());
        id
    }

    fn union(&mut self, items: &'a [Json], space: &Arc<str>) -> Parsed<Id> {
        let (mut branches, mut positions) = (Vec::new(), BTreeMap::new());
        for item in items {
            if matches!(item, Json::Array(_)) {
                return self.fail("a union cannot directly contain another union");
            }
            let id = self.schema(item, space)?;
            let label = self.types[id].label();
            if positions.insert(label.clone(), branches.len()).is_some() {
                return self.fail(&format!("the union contains {} twice", label.quoted()));
            }
            branches.push(id);
        }
        Ok(self.types.add(Node::new(Kind::Union(Union {
            branches,
            positions,
            overlap: None,
        }))))
    }

    fn definition(&mut self, json: &'a Json, type_name: &str, enclosing: &Arc<str>) -> Parsed<Id> {
        let space = json.get("namespace").and_then(Json::as_str);
        let space = space.map_or_else(|| Arc::clone(enclosing), Arc::from);
        let name = self.name(self.text(json, "name")?, &space)?;
        let first = self.declare(&name);
        let is_first = self.undefined.remove(&first).is_some();
        if !self.open.insert(first) {
            let name = name.quoted();
            return self.fail(&format!("the type {name} is defined again inside itself"));
        }

        // A repeated definition must equal the first, which may be in a lenient dependency.
        let outer = (std::mem::take(&mut self.place), self.is_strict);
        self.place.named = Some(name.clone());
        self.is_strict &= is_first;
        let kind = match type_name {
            "enum" => Kind::Enum(self.enumeration(json)?),
            "fixed" => Kind::Fixed(self.size(json)?),
            _ => Kind::Record(self.record(json, &name.space, type_name == "error")?),
        };
        let mut node = self.node(json, kind)?;
        node.named = Some(Box::new(self.named(json, name)?));
        (self.place, self.is_strict) = outer;
        self.open.remove(&first);

        if !is_first {
            return Ok(self.types.add(node));
        }
        self.types.nodes[first] = node;
        Ok(first)
    }

    fn named(&self, json: &Json, name: Name) -> Parsed<Named> {
        self.check_identifier("name", &name.simple)?;
        if !name.space.is_empty() {
            let mut parts = name.space.split('.');
            parts.try_for_each(|part| self.check_identifier("part of a namespace", part))?;
        } else if primitive(&name.simple).is_some() {
            return self.fail("the name of a primitive type cannot be redefined");
        }
        let mut aliases = Vec::new();
        for text in self.aliases(json)? {
            let alias = self.name(text, &name.space)?;
            self.check_identifier("alias", &alias.simple)?;
            aliases.push(alias);
        }
        Ok(Named {
            name,
            doc: optional_text(json, "doc"),
            aliases,
        })
    }

    fn record(&mut self, json: &'a Json, space: &Arc<str>, is_error: bool) -> Parsed<Record> {
        let (mut fields, mut positions) = (Vec::new(), BTreeMap::new());
        for item in self.array(json, "fields")? {
            let Some(name) = item.get("name").and_then(Json::as_str) else {
                let index = fields.len();
                return self.fail(&format!("the field at index {index} has no name"));
            };
            self.place.field = Some(name);
            if positions.insert(name.to_owned(), fields.len()).is_some() {
                return self.fail("the record has two fields with this name");
            }
            fields.push(self.field(item, name, space)?);
            self.place.field = None;
        }
        Ok(Record {
            fields,
            positions,
            is_error,
            columns: OnceLock::new(),
        })
    }

    fn field(&mut self, json: &'a Json, name: &str, space: &Arc<str>) -> Parsed<Field> {
        self.check_identifier("field name", name)?;
        let id = self.schema(self.member(json, "type")?, space)?;
        let order = match json.get("order").map(|it| it.as_str().unwrap_or_default()) {
            None => None,
            Some(text) if text.eq_ignore_ascii_case("ascending") => None,
            Some(text) if text.eq_ignore_ascii_case("descending") => Some("descending"),
            Some(text) if text.eq_ignore_ascii_case("ignore") => Some("ignore"),
            Some(_) => return self.fail("the order must be ascending, descending or ignore"),
        };
        let aliases = self.aliases(json)?;
        self.types.has_field_aliases |= !aliases.is_empty();
        let default = json.get("default").map(|it| self.default(it, id));
        Ok(Field {
            name: name.to_owned(),
            id,
            doc: optional_text(json, "doc"),
            default: default.transpose()?,
            order,
            aliases: aliases.into_iter().map(str::to_owned).collect(),
            properties: properties(json, |key| FIELD_KEYS.contains(&key)),
        })
    }

    fn default(&self, value: &Json, id: Id) -> Parsed<Json> {
        let is_floating = matches!(self.types[id].kind, Kind::Float | Kind::Double);
        match value {
            Json::String(text) if is_floating => match numbers::parse_double(text) {
                Some(number) => Ok(numbers::double(number)),
                None => self.fail(&format!("the default {} is not a number", quoted(text))),
            },
            Json::Number(_) if is_floating => Ok(numbers::respelled(value, Overflow::Quote)),
            _ => Ok(numbers::respelled(value, Overflow::Keep)),
        }
    }

    fn enumeration(&self, json: &Json) -> Parsed<Enum> {
        let (mut symbols, mut positions) = (Vec::new(), BTreeMap::new());
        for item in self.array(json, "symbols")? {
            let Some(symbol) = item.as_str() else {
                return self.fail(&format!("a symbol must be a string, not {}", item.kind()));
            };
            self.check_identifier("symbol", symbol)?;
            if positions.insert(symbol.to_owned(), symbols.len()).is_some() {
                return self.fail(&format!("the symbol {} occurs twice", quoted(symbol)));
            }
            symbols.push(symbol.to_owned());
        }
        let default = optional_text(json, "default");
        if let Some(symbol) = default.as_ref().filter(|it| !positions.contains_key(*it)) {
            return self.fail(&format!("the default {} is not a symbol", quoted(symbol)));
        }
        Ok(Enum {
            symbols,
            positions,
            default,
        })
    }

    fn size(&self, json: &Json) -> Parsed<usize> {
        if let Json::Number(text) = self.member(json, "size")?
            && let Ok(Ok(size @ ..=FIXED_BYTES_MAX)) = text.parse::<i32>().map(usize::try_from)
        {
            return Ok(size);
        }
        self.fail(&format!(
            "the size must be an integer from 0 to {FIXED_BYTES_MAX}"
        ))
    }

    /// Returns the distinct aliases of a type or field.
    fn aliases<'j>(&self, json: &'j Json) -> Parsed<Vec<&'j str>> {
        if json.get("aliases").is_none() {
            return Ok(Vec::new());
        }
        let items = self.array(json, "aliases")?.iter().map(Json::as_str);
        let Some(mut aliases) = items.collect::<Option<Vec<_>>>() else {
            return self.fail("an alias must be a string");
        };
        let mut seen = BTreeSet::new();
        aliases.retain(|it| seen.insert(*it));
        Ok(aliases)
    }

    fn name(&self, text: &str, space: &Arc<str>) -> Parsed<Name> {
        let name = Name::new(text, space);
        let dot = usize::from(!name.space.is_empty());
        if name.space.len() + dot + name.simple.len() > NAME_BYTES_MAX {
            let name = name.quoted();
            return self.fail(&format!(
                "the name {name} is longer than {NAME_BYTES_MAX} bytes"
            ));
        }
        Ok(name)
    }

    fn check_identifier(&self, role: &str, text: &str) -> Parsed<()> {
        if !self.is_strict || is_identifier(text) {
            return Ok(());
        }
        self.fail(&format!(
            "{} is not a valid {role}: it must start with a letter or an underscore and contain \
             only letters, digits and underscores",
            quoted(text)
        ))
    }

    fn member<'j>(&self, json: &'j Json, key: &str) -> Parsed<&'j Json> {
        let missing = || self.place.error(&format!("{key:?} is missing"));
        json.get(key).ok_or_else(missing)
    }

    fn text<'j>(&self, json: &'j Json, key: &str) -> Parsed<&'j str> {
        match self.member(json, key)? {
            Json::String(text) => Ok(text),
            other => self.fail(&format!("{key:?} must be a string, not {}", other.kind())),
        }
    }

    fn array<'j>(&self, json: &'j Json, key: &str) -> Parsed<&'j [Json]> {
        match self.member(json, key)? {
            Json::Array(items) => Ok(items),
            other => self.fail(&format!("{key:?} must be an array, not {}", other.kind())),
        }
    }
}

fn primitive(name: &str) -> Option<Id> {
    PRIMITIVES.iter().position(|it| it.name() == name)
}

/// Returns a member that is a string. Java ignores an optional member of another type.
fn optional_text(json: &Json, key: &str) -> Option<String> {
    json.get(key)?.as_str().map(str::to_owned)
}

fn properties(json: &Json, is_reserved: impl Fn(&str) -> bool) -> Properties {
    let Json::Object(members) = json else {
        return Vec::new();
    };
    let custom = members.iter().filter(|it| !is_reserved(&it.0));
    custom
        .map(|(key, value)| (key.clone(), numbers::respelled(value, Overflow::Quote)))
        .collect()
}
