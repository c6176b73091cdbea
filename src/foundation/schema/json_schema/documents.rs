//! Finds the targets of references in a schema, its dependencies and the drafts' meta-schemas.
//! No URI is fetched and no file is read.

use std::collections::BTreeMap;

use super::{meta_schemas, uri};
use crate::common::{InvalidSchema, excerpt};
use crate::json::Json;

/// The maximum length of a URI, without its fragment.
const URI_BYTES_MAX: usize = 2048;
/// The maximum number of documents and of subschemas with a URI of their own.
const RESOURCES_MAX: usize = 10_000;
/// The maximum number of dynamic anchors that are examined to tell the dynamic scopes apart.
const BINDINGS_MAX: usize = 200_000;

/// Which resources override a dynamic anchor.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Overrides {
    /// The outermost on the way to the reference, as the drafts specify.
    #[default]
    Outermost,
    /// Only the top-level schema, so that no subschema is read twice.
    TopLevel,
}

/// The resource that defines each dynamic anchor.
type DynamicScope<'a> = BTreeMap<&'a str, usize>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    fn declared_by(schema: &Json) -> Option<Self> {
        let uri = uri::split_fragment(schema.get("$schema")?.as_str()?).0;
        let (_, path) = uri.split_once("://json-schema.org/")?;
        match path.rsplit_once('/')?.0 {
            "draft-04" => Some(Self::V4),
            "draft-06" => Some(Self::V6),
            "draft-07" => Some(Self::V7),
            "draft/2019-09" => Some(Self::V2019),
            "draft/2020-12" => Some(Self::V2020),
            _ => None,
        }
    }
}

/// A subschema and the resource that its references are relative to.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) json: &'a Json,
    resource: usize,
}

/// A document, or a subschema with an `$id`.
struct Resource<'a> {
    json: &'a Json,
    uri: String,
    draft: Draft,
    /// The name of the dependency that contains it.
    dependency: Option<&'a str>,
    anchors: BTreeMap<&'a str, &'a Json>,
    dynamic_anchors: BTreeMap<&'a str, &'a Json>,
}

#[derive(Default)]
pub(super) struct Documents<'a> {
    /// The first is the top-level schema.
    resources: Vec<Resource<'a>>,
    by_uri: BTreeMap<String, usize>,
    by_address: BTreeMap<usize, usize>,
    /// The members of the objects that pointers pass through, because `Json::get` is linear.
    members: BTreeMap<usize, BTreeMap<&'a str, &'a Json>>,
    overrides: Overrides,
    /// The first is that of the top-level schema.
    scopes: Vec<DynamicScope<'a>>,
    scope_indexes: BTreeMap<DynamicScope<'a>, usize>,
    /// The scope that results from entering a resource in a scope.
    entered: BTreeMap<(usize, usize), usize>,
    bindings: usize,
}

/// Identifies a value within the documents.
pub(super) fn address(json: &Json) -> usize {
    std::ptr::from_ref(json).addr()
}

impl<'a> Documents<'a> {
    pub(super) fn index(
        root: &'a Json,
        dependencies: &'a [(&'a str, Json)],
        overrides: Overrides,
    ) -> Result<Self, InvalidSchema> {
        let mut documents = Self {
            overrides,
            ..Self::default()
        };
        documents.add_resource(root, "", Draft::V7, None)?;
        let (base, draft) = (
            documents.resources[0].uri.clone(),
            documents.resources[0].draft,
        );

        let mut names = Vec::new();
        for (name, json) in dependencies {
            let address = uri::split_fragment(name).0;
            let resolved = uri::resolve(&base, address);
            let resource = documents.add_resource(json, &resolved, draft, Some(name))?;
            names.extend([(resolved, resource), (uri::resolve("", address), resource)]);

            // Other dependencies do not know the base of the top-level schema.
            if let Some(id) = identifier(json, documents.resources[resource].draft) {
                let id = uri::resolve("", uri::split_fragment(id).0);
                documents.by_uri.entry(id).or_insert(resource);
            }
        }
        // A name takes precedence over an `$id`, which two versions of a schema often share.
        documents.by_uri.extend(names.into_iter().rev());

        for resource in 0..documents.resources.len() {
            documents.index_schema(documents.resources[resource].json, resource)?;
        }
        let anchors = documents.resources[0].dynamic_anchors.keys();
        documents.scopes.push(anchors.map(|it| (*it, 0)).collect());
        Ok(documents)
    }

    pub(super) fn root(&self) -> Place<'a> {
        self.resource_root(0)
    }

    /// Returns the place of a subschema of `parent`.
    pub(super) fn child(&self, parent: Place<'a>, json: &'a Json) -> Place<'a> {
        let resource = self.by_address.get(&address(json)).copied();
        Place {
            json,
            resource: resource.unwrap_or(parent.resource),
        }
    }

    pub(super) fn draft(&self, place: Place<'a>) -> Draft {
        self.resources[place.resource].draft
    }

    /// Returns the name of the dependency that contains the place.
    pub(super) fn dependency(&self, place: Place<'a>) -> Option<&'a str> {
        self.resources[place.resource].dependency
    }

    /// Returns the target of a `$ref`, or the reason why there is none.
    pub(super) fn resolve(
        &mut self,
        from: Place<'a>,
        reference: &str,
    ) -> Result<Place<'a>, String> {
        let (address, fragment) = uri::split_fragment(reference);
        let mut resource = from.resource;
        if !address.is_empty() {
            let bases = [self.resources[resource].uri.as_str(), ""];
            let find = |base| self.by_uri.get(&uri::resolve(base, address));
            let registered = bases.into_iter().find_map(find).copied();
            let found = registered.or_else(|| self.add_meta_schema(resource, address));
            resource = found.ok_or_else(|| {
                format!(
                    "{:?} is not among the schema's references. Remote schemas are never fetched: \
                     register it under a subject and add it as a reference with this name",
                    excerpt(address)
                )
            })?;
        }

        let root = self.resource_root(resource);
        let fragment = uri::percent_decode(fragment);
        let target = if fragment.is_empty() || fragment.starts_with('/') {
            uri::pointer_keys(&fragment).try_fold(root, |place, key| self.member(place, &key))
        } else {
            let anchor = self.resources[resource].anchors.get(fragment.as_str());
            anchor.map(|json| self.child(root, json))
        };
        target.ok_or_else(|| format!("the target of {:?} does not exist", excerpt(reference)))
    }

    /// Returns the target of a `$dynamicRef` or `$recursiveRef`, given its target as a `$ref`.
    pub(super) fn overridden(&self, scope: usize, target: Place<'a>, reference: &str) -> Place<'a> {
        let name = uri::split_fragment(reference).1;
        let anchor = |resource: usize| {
            let json = self.resources[resource].dynamic_anchors.get(name)?;
            Some(Place { json, resource })
        };
        let outermost = anchor(target.resource).and(self.scopes[scope].get(name));
        outermost.and_then(|it| anchor(*it)).unwrap_or(target)
    }

    /// Returns the dynamic scope of a place that is reached from `outer`, or `None` at the limit.
    pub(super) fn enter(&mut self, outer: usize, place: Place<'a>) -> Option<usize> {
        let anchors = &self.resources[place.resource].dynamic_anchors;
        if anchors.is_empty() || self.overrides == Overrides::TopLevel {
            return Some(outer);
        }
        if let Some(index) = self.entered.get(&(outer, place.resource)) {
            return Some(*index);
        }
        let mut scope = self.scopes[outer].clone();
        let names = scope.keys().chain(anchors.keys());
        self.bindings += 10 + names.map(|it| 1 + it.len() / 64).sum::<usize>();
        for name in anchors.keys() {
            scope.entry(name).or_insert(place.resource);
        }
        let mut index = outer;
        if scope.len() > self.scopes[outer].len() {
            index = *self.scope_indexes.entry(scope).or_insert_with_key(|scope| {
                self.scopes.push(scope.clone());
                self.scopes.len() - 1
            });
        }
        self.entered.insert((outer, place.resource), index);
        (self.bindings <= BINDINGS_MAX).then_some(index)
    }

    fn add_meta_schema(&mut self, from: usize, reference: &str) -> Option<usize> {
        let (uri, json) = meta_schemas::find(&uri::resolve(&self.resources[from].uri, reference))?;
        if let Some(resource) = self.by_address.get(&address(json)) {
            return Some(*resource);
        }
        let resource = self.add_resource(json, uri, Draft::V7, Some(uri)).ok()?;
        self.index_schema(json, resource).ok()?;
        Some(resource)
    }

    fn resource_root(&self, resource: usize) -> Place<'a> {
        let json = self.resources[resource].json;
        Place { json, resource }
    }

    fn member(&mut self, place: Place<'a>, key: &str) -> Option<Place<'a>> {
        let json = match place.json {
            Json::Array(items) => items.get(key.parse::<usize>().ok()?)?,
            Json::Object(members) => {
                let index = || members.iter().map(|it| (it.0.as_str(), &it.1)).collect();
                let entry = self.members.entry(address(place.json));
                *entry.or_insert_with(index).get(key)?
            }
            _ => return None,
        };
        Some(self.child(place, json))
    }

    fn add_resource(
        &mut self,
        json: &'a Json,
        base: &str,
        draft: Draft,
        dependency: Option<&'a str>,
    ) -> Result<usize, InvalidSchema> {
        let draft = Draft::declared_by(json).unwrap_or(draft);
        let uri = match uri::split_fragment(identifier(json, draft).unwrap_or_default()).0 {
            "" => base.to_owned(),
            id => uri::resolve(base, id),
        };
        if uri.len() > URI_BYTES_MAX {
            return Err(InvalidSchema(format!(
                "the URI {:?} is longer than {URI_BYTES_MAX} bytes",
                excerpt(&uri)
            )));
        }
        let resource = self.resources.len();
        if resource == RESOURCES_MAX {
            return Err(InvalidSchema(format!(
                "more than {RESOURCES_MAX} subschemas have an $id"
            )));
        }

        let is_recursive = json.get("$recursiveAnchor") == Some(&Json::Bool(true));
        self.by_uri.entry(uri.clone()).or_insert(resource);
        self.by_address.insert(address(json), resource);
        self.resources.push(Resource {
            json,
            uri,
            draft,
            dependency,
            anchors: BTreeMap::new(),
            dynamic_anchors: is_recursive.then_some(("", json)).into_iter().collect(),
        });
        Ok(resource)
    }

    /// Records the identifiers and anchors of a schema and its subschemas.
    fn index_schema(&mut self, json: &'a Json, mut resource: usize) -> Result<(), InvalidSchema> {
        let Json::Object(members) = json else {
            return Ok(());
        };
        let parent = &self.resources[resource];
        let is_ignored = parent.draft <= Draft::V7 && json.get("$ref").is_some();
        let id = identifier(json, parent.draft).filter(|_| !is_ignored);
        let (id, fragment) = uri::split_fragment(id.unwrap_or_default());
        if !id.is_empty() && !std::ptr::eq(json, parent.json) {
            let base = parent.uri.clone();
            resource = self.add_resource(json, &base, parent.draft, parent.dependency)?;
        }

        let owner = &mut self.resources[resource];
        let text = |keyword| json.get(keyword).and_then(Json::as_str);
        let names = [Some(fragment), text("$anchor"), text("$dynamicAnchor")];
        for name in names.into_iter().flatten().filter(|it| !it.is_empty()) {
            owner.anchors.entry(name).or_insert(json);
        }
        if let Some(name) = text("$dynamicAnchor") {
            owner.dynamic_anchors.entry(name).or_insert(json);
        }

        // Sorted, so that normalizing the text does not change which duplicate wins.
        let mut children = Vec::new();
        for (keyword, value) in members {
            match (keyword.as_str(), value) {
                ("allOf" | "anyOf" | "oneOf" | "items" | "prefixItems", Json::Array(items)) => {
                    children.extend(items.iter().map(|it| (keyword, "", it)));
                }
                (name, Json::Object(map)) if MAP_KEYWORDS.contains(&name) => {
                    children.extend(map.iter().map(|it| (keyword, it.0.as_str(), &it.1)));
                }
                (name, _) if SCHEMA_KEYWORDS.contains(&name) => children.push((keyword, "", value)),
                _ => {}
            }
        }
        children.sort_by_key(|it| (it.0, it.1));
        for (_, _, child) in children {
            self.index_schema(child, resource)?;
        }
        Ok(())
    }
}

const MAP_KEYWORDS: [&str; 6] = [
    "$defs",
    "definitions",
    "dependencies",
    "dependentSchemas",
    "patternProperties",
    "properties",
];

const SCHEMA_KEYWORDS: [&str; 11] = [
    "additionalItems",
    "additionalProperties",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];

fn identifier(schema: &Json, draft: Draft) -> Option<&str> {
    let keyword = if draft == Draft::V4 { "id" } else { "$id" };
    schema.get(keyword)?.as_str()
}
