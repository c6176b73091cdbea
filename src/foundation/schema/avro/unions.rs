//! Which branch of a union a bare JSON value selects. The encoder follows these rules, and the
//! decoder asks them whether its output would select another branch than the record has.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::decimal::Decimal;
use super::logical::Logical;
use super::model::{Kind, Node, Overlap, Types, Union};
use super::names::listed;
use super::numbers::is_integer;
use super::scalars::{Scalars, Source};
use crate::json::Json;
use crate::options::EncodeOptions;
use crate::warnings::Warnings;

/// The member that names a record's branch. It is not a valid name of a field.
pub(super) const TYPE_KEY: &str = "@type";
/// The worst rank at which a string is stored as text, and not converted.
pub(super) const TEXT_RANK_MAX: u8 = 2;
/// With more scalar branches than this, every scalar counts as ambiguous, to keep decoding linear.
const COMPARED_BRANCHES_MAX: usize = 32;

/// The keys of an object, whatever their order. A collision only names a branch needlessly.
#[derive(Clone, Copy, Default)]
pub(super) struct Keys {
    hash: u64,
    has_type_key: bool,
}

impl Keys {
    pub fn with(self, key: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        Self {
            hash: self.hash.wrapping_add(hasher.finish()),
            has_type_key: self.has_type_key || key == TYPE_KEY,
        }
    }

    /// Returns whether a map with these keys could select a record of the union.
    pub fn could_select_record(self, overlap: &Overlap) -> bool {
        overlap.records.contains_key(&self.hash) || (self.has_type_key && !overlap.twins.is_empty())
    }
}

/// Sets the [`Overlap`] of every union that has one. All types must be defined.
pub(super) fn find_overlaps(types: &mut Types) {
    let keys_of = |node: &Node| match &node.kind {
        Kind::Record(it) => {
            (it.fields.iter()).fold(Keys::default(), |keys, it| keys.with(&it.name))
        }
        _ => Keys::default(),
    };
    let keys: Vec<Keys> = types.nodes.iter().map(keys_of).collect();
    for id in 0..types.nodes.len() {
        let Kind::Union(union) = &types[id].kind else {
            continue;
        };
        let mut overlap = Overlap::default();
        for &branch in &union.branches {
            match types[branch].kind {
                Kind::Null | Kind::Boolean | Kind::Array(_) => {}
                Kind::Map(_) => overlap.has_map = true,
                Kind::Record(_) => {
                    overlap.has_type_field |= keys[branch].has_type_key;
                    if let Some(twin) = overlap.records.insert(keys[branch].hash, branch) {
                        overlap.twins.extend([twin, branch]);
                    }
                }
                _ => overlap.scalars.push(branch),
            }
        }
        types.has_overlapping_scalars |= overlap.scalars.len() > 1;
        let is_needed = overlap.scalars.len() > 1 || !overlap.records.is_empty();
        if is_needed && let Kind::Union(union) = &mut types.nodes[id].kind {
            union.overlap = Some(Box::new(overlap));
        }
    }
}

/// Returns whether `json`, a value of the scalar branch `own`, could select another branch.
pub(super) fn is_ambiguous_scalar(
    types: &Types,
    overlap: &Overlap,
    own: &Node,
    json: &str,
) -> bool {
    if !(2..=COMPARED_BRANCHES_MAX).contains(&overlap.scalars.len()) {
        return overlap.scalars.len() > 1;
    }
    let Ok(value) = Json::parse(json) else {
        return true;
    };
    let branches = overlap.scalars.iter().map(|id| &types[*id]);
    let mut ranked: Vec<_> = branches
        .filter_map(|it| Some((rank(it, &value)?, it)))
        .collect();
    ranked.sort_by_key(|it| it.0);

    let (options, mut warnings) = (EncodeOptions::default(), Warnings::default());
    let mut scalars = Scalars::new(&options, &mut warnings);
    let mut preferred = ranked.iter().take_while(|it| !std::ptr::eq(it.1, own));
    preferred.any(|it| {
        scalars
            .encode(it.1, &value, Source::Json, &mut Vec::new())
            .is_ok()
    })
}

/// Returns a union's first branches for a message.
pub(super) fn list_branches(types: &Types, union: &Union) -> String {
    listed(
        union
            .branches
            .iter()
            .map(|id| types[*id].label().to_string()),
    )
}

/// Returns how well a union's branch preserves `value`, where 0 is best, or `None` if it cannot fit.
pub(super) fn rank(node: &Node, value: &Json) -> Option<u8> {
    Some(match (&node.kind, value) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Array(_), Json::Array(_)) => 0,

        (Kind::Int | Kind::Long, Json::Number(text)) if is_integer(text) => 0,
        (_, Json::Number(_)) if Decimal::of(node).is_some() => 1,
        (Kind::Double, Json::Number(_)) => 2,
        (Kind::Float, Json::Number(_)) => 3,
        (Kind::Int | Kind::Long, Json::Number(_)) => 4,
        (_, Json::Number(_)) if node.logical == Some(Logical::BigDecimal) => 5,

        (Kind::Enum(it), Json::String(text)) if it.positions.contains_key(text) => 0,
        (Kind::String, Json::String(_)) => 1,
        (Kind::Bytes | Kind::Fixed(_), Json::String(_)) if is_textual(node) => 2,
        (Kind::Float | Kind::Double | Kind::Int | Kind::Long, Json::String(_)) => 3,
        (Kind::Bytes | Kind::Fixed(_) | Kind::Enum(_), Json::String(_)) => 4,

        (Kind::Map(_), Json::Object(_)) => 1,
        (Kind::Record(record), Json::Object(members)) => {
            let is_known = |(key, _): &(String, Json)| record.positions.contains_key(key);
            match members.iter().all(is_known) {
                true if members.len() == record.fields.len() => 0,
                true => 2,
                false => 3,
            }
        }
        _ => return None,
    })
}

/// Returns whether a type's values are only ever strings or null.
pub(super) fn is_textual(node: &Node) -> bool {
    match node.kind {
        Kind::Null | Kind::String | Kind::Enum(_) => true,
        Kind::Bytes | Kind::Fixed(_) => Decimal::of(node).is_none(),
        _ => false,
    }
}
