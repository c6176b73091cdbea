//! Selects the branch of a union by trying the candidates in turn.

use std::collections::BTreeSet;

use super::{Encoded, Encoder, steps_of};
use crate::avro::binary::write_size;
use crate::avro::model::{Id, Kind, Union};
use crate::avro::scalars::Source;
use crate::avro::unions::{TEXT_RANK_MAX, TYPE_KEY, list_branches, rank};
use crate::common::{PayloadError, excerpt};
use crate::json::{Json, is_number};
use crate::options::JsonEncoding;
use crate::text;
use crate::warnings::Warnings;

/// The rank and position of each branch that may fit a value, the best first.
type Candidates = Result<Vec<(u8, usize)>, PayloadError>;

impl Encoder<'_> {
    pub(super) fn union(
        &mut self,
        union: &Union,
        value: &Json,
        source: Source,
        depth: usize,
    ) -> Encoded {
        if let Some(position) = self.named_record(union, value)? {
            write_size(&mut self.out, position);
            return self.value(union.branches[position], value, source, depth);
        }
        let mut first_error = None;
        if let (Json::Object(members), Source::Json) = (value, source)
            && let [(key, content)] = &members[..]
            && let Some(position) = union.position_of_wrapper(key)
        {
            let id = union.branches[position];
            match self.attempt(Some(position), id, content, source, depth) {
                Ok(()) => return Ok(()),
                Err(error) => first_error = Some(error),
            }
        }

        let candidates = match (value, source) {
            (Json::String(cell), Source::Cell) => self.cell_candidates(union, value, cell)?,
            _ => self.candidates(union, value, source)?,
        };
        for (index, &(rank, position)) in candidates.iter().enumerate() {
            let id = union.branches[position];
            match self.attempt(Some(position), id, value, source, depth) {
                Ok(()) if source == Source::Default => return Ok(()),
                Ok(()) => {
                    let tied = candidates[index + 1..].iter().take_while(|it| it.0 == rank);
                    self.warn_if_tied(id, tied.map(|it| union.branches[it.1]), value, source);
                    self.warn_if_misread(union, id, value, source);
                    return Ok(());
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.spend(0)?;
        }
        Err(first_error.unwrap_or_else(|| {
            let expected = format!("one of {}", list_branches(self.types, union));
            text::mismatch(&expected, value, source.input())
        }))
    }

    /// Returns the position of the record that an object names with [`TYPE_KEY`].
    fn named_record(&self, union: &Union, value: &Json) -> Result<Option<usize>, PayloadError> {
        let overlap = union.overlap.as_ref().filter(|it| !it.has_type_field);
        let Some((overlap, name)) = overlap.zip(value.get(TYPE_KEY)) else {
            return Ok(None);
        };
        let position = name.as_str().and_then(|it| union.position_of_wrapper(it));
        // A map can have this key too. It keeps the value unless the name is needed.
        if overlap.has_map {
            return Ok(position.filter(|it| overlap.twins.contains(&union.branches[*it])));
        }
        position.map(Some).ok_or_else(|| {
            let problem = format!("is not one of {}", list_branches(self.types, union));
            text::invalid(name, &problem).in_field(TYPE_KEY)
        })
    }

    fn candidates(&mut self, union: &Union, value: &Json, source: Source) -> Candidates {
        let (mut candidates, steps) = (Vec::new(), steps_of(value));
        for (position, id) in union.branches.iter().enumerate() {
            self.spend(steps)?;
            let rank = rank(&self.types[*id], value);
            candidates.extend(rank.map(|rank| (rank, position)));
        }
        // A default belongs to the first branch that fits.
        if source != Source::Default {
            candidates.sort_unstable();
        }
        Ok(candidates)
    }

    /// Prefers a number or boolean as JSON spells it, then text, so that `007` keeps its zeros, and
    /// then the other spellings.
    fn cell_candidates(&mut self, union: &Union, value: &Json, cell: &str) -> Candidates {
        let notation = &self.scalars.options.text;
        let word = cell.trim_ascii();
        let is_plain_number = match notation.has_decimal_comma {
            true => is_number(&word.replace('.', "").replace(',', ".")),
            false => is_number(word),
        };
        let readings = [
            (
                notation.number(cell).ok().map(Json::Number),
                is_plain_number,
            ),
            (
                text::boolean(cell).map(Json::Bool),
                matches!(word, "true" | "false"),
            ),
        ];
        let mut candidates = self.candidates(union, value, Source::Cell)?;
        let conversions =
            candidates.split_off(candidates.partition_point(|it| it.0 <= TEXT_RANK_MAX));
        for (reading, is_plain) in readings {
            if let Some(reading) = reading {
                let at = if is_plain { 0 } else { candidates.len() };
                candidates.splice(at..at, self.candidates(union, &reading, Source::Cell)?);
            }
        }
        candidates.extend(conversions);
        let mut seen = BTreeSet::new();
        candidates.retain(|it| seen.insert(it.1));
        Ok(candidates)
    }

    /// Warns if another named type fits as well as the chosen one.
    fn warn_if_tied(
        &mut self,
        id: Id,
        others: impl Iterator<Item = Id>,
        value: &Json,
        source: Source,
    ) {
        let (types, options) = (self.types, self.scalars.options);
        let Some(steps_left) = self.tie_steps_left.filter(|_| types[id].named.is_some()) else {
            return;
        };
        let mut ignored = Warnings::default();
        let mut trial = Encoder::new(types, options, &mut ignored, steps_left);
        let tied = others
            .filter(|it| types[*it].named.is_some())
            .find(|other| {
                trial.attempt(None, *other, value, source, 0).is_ok() || trial.spend(0).is_err()
            });
        self.tie_steps_left = Some(steps_left.saturating_sub(trial.steps));

        let Some(other) = tied else { return };
        self.scalars.warnings.add("tie", None, || {
            let (chosen, other) = (types[id].label().quoted(), types[other].label().quoted());
            let example = match value {
                Json::Object(_) => format!("{{{TYPE_KEY:?}:{other},...}}"),
                _ => format!("{{{other}:...}}"),
            };
            format!(
                "the union's branch {chosen} is chosen, but it could also be {other}; \
                 name the branch, as in {example}"
            )
        });
    }

    /// Warns about a string that may have been meant for another branch than `id`.
    fn warn_if_misread(&mut self, union: &Union, id: Id, value: &Json, source: Source) {
        let Json::String(text) = value else { return };
        let (types, options) = (self.types, self.scalars.options);
        let has = |kind: Kind| {
            union
                .branches
                .iter()
                .any(|it| types[*it].kind.is_like(&kind))
        };
        let has_explicit_nulls = match source {
            Source::Cell => !options.text.null_markers.is_empty(),
            _ => options.json != JsonEncoding::Default,
        };
        match types[id].kind {
            Kind::String if !has_explicit_nulls && has(Kind::Null) => {
                text::warn_if_null_word(text, source.input(), self.scalars.warnings);
            }
            Kind::Float | Kind::Double | Kind::Bytes | Kind::Fixed(_)
                if text.contains(['e', 'E']) && !text.contains(['.', ',']) && has(Kind::String) =>
            {
                self.scalars.warnings.add("exponent", None, || {
                    let cell = excerpt(text);
                    format!("{cell:?} is stored as a number with an exponent, not as a string")
                });
            }
            _ => {}
        }
    }
}
