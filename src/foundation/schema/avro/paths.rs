//! Finds the type of the field that a filter's path names.

use super::logical::Logical;
use super::model::{Id, Kind, Types};
use crate::text::TimeType;

/// Bounds the search through unions and recursive types.
const STEPS_MAX: usize = 256;

/// Returns the time type that all numbers at `path` have, if there is one.
pub(super) fn time_type(types: &Types, root: Id, path: &[String]) -> Option<TimeType> {
    let (mut pending, mut found) = (vec![(root, path)], None);
    for _ in 0..STEPS_MAX {
        let Some((id, path)) = pending.pop() else {
            return found;
        };
        match (&types[id].kind, path.split_first(), types[id].logical) {
            (Kind::Union(union), ..) => pending.extend(union.branches.iter().map(|it| (*it, path))),
            (Kind::Array(item), Some((index, rest)), _) if index.parse::<usize>().is_ok() => {
                pending.push((*item, rest))
            }
            (Kind::Array(item), ..) => pending.push((*item, path)),
            (Kind::Map(value), Some((_, rest)), _) => pending.push((*value, rest)),
            (Kind::Record(record), Some((name, rest)), _) => {
                pending.extend(record.field(name).map(|it| (it.id, rest)))
            }
            (_, None, Some(Logical::Time(time))) if found.is_none_or(|it| it == time) => {
                found = Some(time)
            }
            (Kind::Int | Kind::Long | Kind::Float | Kind::Double, None, _) => return None,
            _ => {}
        }
    }
    None
}
