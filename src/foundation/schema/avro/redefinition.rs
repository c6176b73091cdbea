//! Checks a repeated definition of a name. As in Java, it must equal the first, apart from docs,
//! aliases and an enum's default.

use super::model::{Field, Id, Kind, Properties, Types};
use crate::common::InvalidSchema;
use crate::json::Json;

/// Fails if `id` repeats a name with another definition.
pub(super) fn check(types: &Types, id: Id) -> Result<(), InvalidSchema> {
    let first = types.first_definition(id);
    if first == id || is_same_definition(types, first, id) {
        return Ok(());
    }
    Err(InvalidSchema(format!(
        "the type {} has two different definitions",
        types[id].label().quoted()
    )))
}

fn is_same_definition(types: &Types, a: Id, b: Id) -> bool {
    let is_same_content = match (&types[a].kind, &types[b].kind) {
        (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => {
            is_same_type(types, *a, *b)
        }
        (Kind::Union(a), Kind::Union(b)) => {
            all_pairs(&a.branches, &b.branches, |a, b| is_same_type(types, *a, *b))
        }
        (Kind::Record(a), Kind::Record(b)) => {
            all_pairs(&a.fields, &b.fields, |a, b| is_same_field(types, a, b))
        }
        (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
        (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
        (a, b) => a.is_like(b),
    };
    is_same_content && is_same_properties(&types[a].properties, &types[b].properties)
}

/// Compares named types by name only, since each of their definitions is checked separately.
fn is_same_type(types: &Types, a: Id, b: Id) -> bool {
    match (&types[a].named, &types[b].named) {
        (Some(a), Some(b)) => a.name == b.name,
        (None, None) => is_same_definition(types, a, b),
        _ => false,
    }
}

fn is_same_field(types: &Types, a: &Field, b: &Field) -> bool {
    a.name == b.name
        && a.order == b.order
        && a.default.clone().map(sorted) == b.default.clone().map(sorted)
        && is_same_properties(&a.properties, &b.properties)
        && is_same_type(types, a.id, b.id)
}

fn is_same_properties(a: &Properties, b: &Properties) -> bool {
    sorted(Json::Object(a.clone())) == sorted(Json::Object(b.clone()))
}

fn sorted(mut value: Json) -> Json {
    value.sort_keys();
    value
}

fn all_pairs<T>(a: &[T], b: &[T], is_same: impl Fn(&T, &T) -> bool) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
}
