//! Checks the keywords that have no subschema.

use jsonschema_value::numeric;
use serde_json::Number;

use super::{Checked, Validator};
use crate::json_schema::graph::{Assertions, CountRange, Node};
use crate::json_schema::messages::Fault;
use crate::json_schema::meter::BYTES_PER_STEP;
use crate::json_schema::record::{Instance, Token};
use crate::json_schema::value::{Types, compare_numbers, float};

/// The steps of a `multipleOf`, which can need the number's decimal digits.
const MULTIPLE_OF_STEPS: usize = 16;

impl<'a> Validator<'a> {
    pub(super) fn check_assertions(&mut self, node: &'a Node, value: Instance<'a>) -> Checked {
        let assertions = &node.assertions;
        let types = assertions.types;
        self.require(types.contains(value.types()), value, Fault::Type(types))?;
        if let Some(allowed) = &node.allowed_values {
            let mut steps = 0;
            let is_allowed = allowed.contains(value, &mut steps);
            self.meter.spend(steps / 2)?;
            self.require(is_allowed, value, Fault::Enum(allowed))?;
        }
        match value.token() {
            Token::Null | Token::Bool(_) => Ok(()),
            Token::Number(number) => self.check_number(assertions, number, value),
            Token::String { .. } => self.check_string(assertions, value),
            Token::Array { .. } => self.check_array(assertions, value),
            Token::Object { .. } => self.check_object(assertions, value),
        }
    }

    fn check_number(
        &mut self,
        assertions: &'a Assertions,
        number: &Number,
        value: Instance<'a>,
    ) -> Checked {
        if assertions.needs_integer_literal {
            // An integer beyond 64 bits is parsed as a float, however it was written.
            let is_literal = !number.is_f64() || float(number).abs() >= 2_f64.powi(63);
            self.require(is_literal, value, Fault::Type(Types::INTEGER))?;
        }
        for (index, bound) in assertions.bounds.iter().enumerate() {
            if let Some(bound) = bound {
                let order = compare_numbers(number, bound);
                let holds = [order.is_ge(), order.is_gt(), order.is_le(), order.is_lt()][index];
                self.require(holds, value, Fault::Bound(index, bound))?;
            }
        }
        let Some(divisor) = &assertions.multiple_of else {
            return Ok(());
        };
        self.meter.spend(MULTIPLE_OF_STEPS)?;
        let holds = match (divisor.as_u64(), float(divisor)) {
            (Some(whole), _) => numeric::is_multiple_of_whole(number, whole),
            (_, it) if it.fract() == 0.0 => numeric::is_multiple_of_integer(number, it),
            (_, it) => numeric::is_multiple_of_float(number, it),
        };
        self.require(holds, value, Fault::Multiple(divisor))
    }

    fn check_string(&mut self, assertions: &'a Assertions, value: Instance<'a>) -> Checked {
        let CountRange { min, max } = assertions.length;
        // A character has one to four bytes, which usually decides it.
        let bytes = || value.text().len() as u64;
        if min.is_some_and(|it| bytes().div_ceil(4) < it) || max.is_some_and(|it| bytes() > it) {
            self.meter.spend(value.text().len() / BYTES_PER_STEP)?;
            self.check_count(assertions.length, value.text().chars().count(), value)?;
        }
        if let Some(pattern) = &assertions.pattern {
            let matches = self.matches(pattern, value)?;
            self.require(matches, value, Fault::Pattern(pattern))?;
        }
        Ok(())
    }

    fn check_array(&mut self, assertions: &'a Assertions, value: Instance<'a>) -> Checked {
        self.check_count(assertions.item_count, value.items().len(), value)?;
        if assertions.needs_unique_items {
            let mut steps = 0;
            let are_unique = value.has_unique_items(&mut steps);
            self.meter.spend(steps / 2)?;
            self.require(are_unique, value, Fault::Repeated)?;
        }
        Ok(())
    }

    fn check_object(&mut self, assertions: &'a Assertions, value: Instance<'a>) -> Checked {
        self.check_count(assertions.property_count, value.members().len(), value)?;
        // Both are sorted, so one pass finds all.
        let mut members = value.members();
        for name in &assertions.required {
            let before = members.len();
            let is_present = members.any(|it| it.0.text() == name);
            self.meter
                .spend((before - members.len()) / 4 + name.len() / BYTES_PER_STEP + 1)?;
            self.require(is_present, value, Fault::Missing(name))?;
        }
        for (trigger, names) in &assertions.dependent_required {
            if self.has_key(value, trigger)? {
                for name in names {
                    let is_present = self.has_key(value, name)?;
                    self.require(is_present, value, Fault::Missing(name))?;
                }
            }
        }
        Ok(())
    }

    fn check_count(&mut self, range: CountRange, count: usize, value: Instance<'a>) -> Checked {
        let (min, max) = (range.min.unwrap_or(0), range.max.unwrap_or(u64::MAX));
        self.require(count as u64 >= min, value, Fault::TooFew(min))?;
        self.require(count as u64 <= max, value, Fault::TooMany(max))
    }
}
