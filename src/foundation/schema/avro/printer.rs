//! Prints a schema as Java's `Schema.toString` does: each named type is defined where it is first
//! used. That can be deeper and longer than the text that was parsed, so the limits apply again.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::logical::Logical;
use super::model::{Field, Id, Kind, Named, Node, Properties, Types};
use super::names::{Name, cmp_utf16};
use super::numbers;
use crate::common::{DEPTH_MAX, InvalidSchema, SCHEMA_BYTES_MAX};
use crate::json::{Json, write_string};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Canonical,
    /// Also sorts properties and aliases, and spells floating-point defaults in one way.
    Normalized,
}

/// The types that a schema's dependencies define.
#[derive(Default)]
pub(super) struct Imports {
    /// The top-level types. Java prints only these by name, and repeats the nested ones.
    pub roots: BTreeSet<Id>,
    /// All types with a lower id belong to dependencies.
    pub end: Id,
}

type Printed = Result<(), InvalidSchema>;

pub(super) fn print(
    types: &Types,
    root: Id,
    imports: &Imports,
    form: Form,
) -> Result<String, InvalidSchema> {
    let mut printer = Printer {
        types,
        imports,
        is_normalized: form == Form::Normalized,
        begun: imports.roots.clone(),
        finished: BTreeSet::new(),
        depth: 0,
        out: String::new(),
    };
    printer.schema(root, &Arc::default())?;
    printer.check_limits(0)?;
    Ok(printer.out)
}

struct Printer<'a> {
    types: &'a Types,
    imports: &'a Imports,
    is_normalized: bool,
    /// The first definitions of the names that need no further definition.
    begun: BTreeSet<Id>,
    finished: BTreeSet<Id>,
    depth: usize,
    out: String,
}

impl Printer<'_> {
    fn check_limits(&self, more_depth: usize) -> Printed {
        let problem = if self.depth + more_depth > DEPTH_MAX {
            format!("nested more than {DEPTH_MAX} levels deep")
        } else if self.out.len() > SCHEMA_BYTES_MAX {
            format!("longer than {SCHEMA_BYTES_MAX} bytes")
        } else {
            return Ok(());
        };
        Err(InvalidSchema(format!(
            "the canonical text, which defines each type where it is first used, is {problem}"
        )))
    }

    fn separate(&mut self) {
        if !self.out.is_empty() && !self.out.ends_with(['[', '{', ':']) {
            self.out.push(',');
        }
    }

    fn open(&mut self, bracket: char) -> Printed {
        self.separate();
        self.out.push(bracket);
        self.depth += 1;
        self.check_limits(0)
    }

    fn close(&mut self, bracket: char) {
        self.out.push(bracket);
        self.depth -= 1;
    }

    fn string(&mut self, text: &str) {
        self.separate();
        write_string(&mut self.out, text);
    }

    fn key(&mut self, key: &str) {
        self.string(key);
        self.out.push(':');
    }

    fn text(&mut self, key: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.key(key);
            self.string(text);
        }
    }

    fn list(&mut self, key: &str, items: impl IntoIterator<Item = impl AsRef<str>>) -> Printed {
        self.key(key);
        self.open('[')?;
        for item in items {
            self.string(item.as_ref());
            self.check_limits(0)?;
        }
        self.close(']');
        Ok(())
    }

    fn member(&mut self, key: &str, value: &Json) -> Printed {
        self.key(key);
        value.write(&mut self.out, None);
        self.check_limits(depth_of(value))
    }

    fn schema(&mut self, id: Id, space: &Arc<str>) -> Printed {
        let node = &self.types[id];
        match (&node.named, &node.kind) {
            (Some(named), _) => {
                let first = self.types.first_definition(id);
                if !self.begun.insert(first) {
                    return self.reference(&named.name, space);
                }
                self.definition(node, named, space, first < self.imports.end)?;
                self.finished.insert(first);
            }
            (None, Kind::Union(union)) => {
                self.open('[')?;
                for branch in &union.branches {
                    self.schema(*branch, space)?;
                }
                self.close(']');
            }
            (None, Kind::Array(item)) => self.unnamed(node, Some(("items", *item)), space)?,
            (None, Kind::Map(value)) => self.unnamed(node, Some(("values", *value)), space)?,
            (None, kind) if node.properties.is_empty() => self.string(kind.name()),
            (None, _) => self.unnamed(node, None, space)?,
        }
        Ok(())
    }

    fn unnamed(&mut self, node: &Node, content: Option<(&str, Id)>, space: &Arc<str>) -> Printed {
        self.open('{')?;
        self.text("type", Some(node.kind.name()));
        if let Some((key, id)) = content {
            self.key(key);
            self.schema(id, space)?;
        }
        self.properties(&node.properties, node.logical)?;
        self.close('}');
        Ok(())
    }

    /// Prints a name so that the parser resolves it to the same type.
    fn reference(&mut self, name: &Name, space: &Arc<str>) -> Printed {
        let is_finished = |name: &Name| {
            let id = self.types.names.get(name);
            id.is_some_and(|id| *id < self.imports.end || self.finished.contains(id))
        };
        let (local, global) = (name.moved_to(space), name.moved_to(&Arc::default()));
        let resolves_globally = !is_finished(&local) && is_finished(&global);

        if *name == global && *name != local && !resolves_globally {
            return Err(InvalidSchema(format!(
                "the type {} has no namespace, so the canonical text cannot refer to it where it \
                 would mean {}",
                name.quoted(),
                local.quoted()
            )));
        }
        match resolves_globally {
            true => self.string(&name.to_string()),
            false => self.string(&name.relative_to(space)),
        }
        self.check_limits(0)
    }

    fn definition(
        &mut self,
        node: &Node,
        named: &Named,
        enclosing: &str,
        is_imported: bool,
    ) -> Printed {
        let space = &named.name.space;
        let type_name = match &node.kind {
            Kind::Record(record) if record.is_error && !self.is_normalized => "error",
            kind => kind.name(),
        };
        let doc = named.doc.as_deref();
        let doc = doc.filter(|it| !(self.is_normalized && it.is_empty()));
        self.open('{')?;
        self.text("type", Some(type_name));
        self.text("name", Some(&named.name.simple));
        self.text("namespace", Some(&**space).filter(|it| *it != enclosing));
        self.text("doc", doc);

        match &node.kind {
            Kind::Record(record) => {
                self.key("fields");
                self.open('[')?;
                for field in &record.fields {
                    self.field(field, space, is_imported)?;
                }
                self.close(']');
            }
            Kind::Enum(enumeration) => {
                self.list("symbols", &enumeration.symbols)?;
                self.text("default", enumeration.default.as_deref());
            }
            Kind::Fixed(size) => self.member("size", &Json::Number(size.to_string()))?,
            _ => {}
        }

        self.properties(&node.properties, node.logical)?;
        self.aliases(named)?;
        self.close('}');
        Ok(())
    }

    fn aliases(&mut self, named: &Named) -> Printed {
        if named.aliases.is_empty() {
            return Ok(());
        }
        // Java prints an alias of the null namespace without a dot, which moves it to the type's.
        let space = &named.name.space;
        let reparsed = |alias: &Name| match alias.space.is_empty() {
            true => alias.moved_to(space),
            false => alias.clone(),
        };
        let mut aliases: Vec<Name> = named.aliases.iter().map(reparsed).collect();
        let mut seen = BTreeSet::new();
        aliases.retain(|it| seen.insert(it.clone()));
        if self.is_normalized {
            aliases.sort_by(Name::cmp_as_text);
        }
        self.list("aliases", aliases.iter().map(|it| it.relative_to(space)))
    }

    fn field(&mut self, field: &Field, space: &Arc<str>, is_imported: bool) -> Printed {
        self.open('{')?;
        self.text("name", Some(&field.name));
        self.key("type");
        self.schema(field.id, space)?;
        self.text("doc", field.doc.as_deref());

        match &field.default {
            // A repeated definition must keep the defaults that it has in the dependency.
            Some(default) if self.is_normalized && !is_imported => {
                let mut default = default.clone();
                normalize_numbers(self.types, field.id, &mut default);
                default.sort_keys();
                self.member("default", &default)?;
            }
            Some(default) => self.member("default", default)?,
            None => {}
        }

        self.text("order", field.order);
        if !field.aliases.is_empty() {
            let mut aliases: Vec<&String> = field.aliases.iter().collect();
            if self.is_normalized {
                aliases.sort_by(|a, b| cmp_utf16(a, b));
            }
            self.list("aliases", aliases)?;
        }
        self.properties(&field.properties, None)?;
        self.close('}');
        Ok(())
    }

    fn properties(&mut self, properties: &Properties, logical: Option<Logical>) -> Printed {
        if !self.is_normalized {
            return properties
                .iter()
                .try_for_each(|it| self.member(&it.0, &it.1));
        }
        // The properties of a valid logical type precede the others.
        let is_leading = |key: &str| match (key, logical) {
            ("logicalType", Some(_)) | ("precision", Some(Logical::Decimal { .. })) => true,
            ("scale", Some(Logical::Decimal { scale, .. })) => scale != 0,
            _ => false,
        };
        let mut sorted = properties.clone();
        sorted.sort_by(|(a, _), (b, _)| {
            let by_group = is_leading(b).cmp(&is_leading(a));
            by_group.then_with(|| cmp_utf16(a, b))
        });
        for (key, value) in &mut sorted {
            value.sort_keys();
            self.member(key, value)?;
        }
        Ok(())
    }
}

fn depth_of(value: &Json) -> usize {
    match value {
        Json::Array(items) => 1 + items.iter().map(depth_of).max().unwrap_or(0),
        Json::Object(members) => 1 + members.iter().map(|it| depth_of(&it.1)).max().unwrap_or(0),
        _ => 0,
    }
}

/// Spells the numbers of a default as values of their type: `1` becomes `1.0` for a double.
fn normalize_numbers(types: &Types, id: Id, value: &mut Json) {
    match (&types[id].kind, value) {
        (Kind::Float, Json::Number(text)) => {
            if let Some(number) = text.parse::<f32>().ok().filter(|it| it.is_finite()) {
                *text = numbers::spell(number);
            }
        }
        (Kind::Double, Json::Number(text)) => {
            if let Some(number) = text.parse::<f64>().ok().filter(|it| it.is_finite()) {
                *text = numbers::spell(number);
            }
        }
        (Kind::Array(id), Json::Array(items)) => {
            for item in items {
                normalize_numbers(types, *id, item);
            }
        }
        (Kind::Map(id), Json::Object(members)) => {
            for (_, value) in members {
                normalize_numbers(types, *id, value);
            }
        }
        (Kind::Record(record), Json::Object(members)) => {
            for (key, value) in members {
                if let Some(field) = record.field(key) {
                    normalize_numbers(types, field.id, value);
                }
            }
        }
        (Kind::Union(union), value) => {
            // An object may be meant for a later branch, which the new spelling would not fit.
            let takes_objects = |id: &Id| matches!(types[*id].kind, Kind::Record(_) | Kind::Map(_));
            if let [first, others @ ..] = &union.branches[..]
                && !(takes_objects(first) && (others.len() > 1 || others.iter().any(takes_objects)))
            {
                normalize_numbers(types, *first, value);
            }
        }
        _ => {}
    }
}
