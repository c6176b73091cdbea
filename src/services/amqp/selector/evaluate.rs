//! Evaluates a selector within a limit on its steps.

use std::cmp::Ordering;

use ottla_queue::Selection;

use super::expression::{Comparison, Expression, Operand};

/// Comparing one character is a step.
pub(super) const STEPS_MAX: usize = 10_000_000;
const STEPS_PER_EXPRESSION: usize = 8;

struct Evaluation<'a> {
    variables: &'a [Operand<'a>],
    steps: usize,
}

/// Returns `None` if the condition takes too many steps.
pub(super) fn select(condition: &Expression, variables: &[Operand<'_>]) -> Option<Selection> {
    let mut evaluation = Evaluation {
        variables,
        steps: 0,
    };
    let is_match = evaluation.truth(condition) == Some(true);
    let cost = evaluation.steps;
    (cost <= STEPS_MAX).then_some(Selection { is_match, cost })
}

impl<'a> Operand<'a> {
    fn borrowed(&'a self) -> Self {
        match self {
            Self::Text(text) => Self::Text((&**text).into()),
            other => other.clone(),
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Untyped(text) => Some(text),
            _ => None,
        }
    }

    fn boolean(&self) -> Option<bool> {
        match self {
            Self::Bool(flag) => Some(*flag),
            Self::Untyped(text) => text.parse().ok(),
            _ => None,
        }
    }

    fn long(&self) -> Option<i64> {
        match self {
            Self::Long(number) => Some(*number),
            Self::Untyped(text) => text.parse().ok(),
            _ => None,
        }
    }

    fn double(&self) -> Option<f64> {
        match self {
            Self::Long(number) => Some(*number as f64),
            Self::Double(number) => Some(*number),
            Self::Untyped(text) => text.parse().ok(),
            _ => None,
        }
    }
}

/// A comparison with null is unknown, and one of different types is false.
fn compare(left: &Operand<'_>, right: &Operand<'_>, comparison: Comparison) -> Option<bool> {
    if *left == Operand::Null || *right == Operand::Null {
        return None;
    }
    let order = (left.long().zip(right.long()).map(|(a, b)| a.cmp(&b)))
        .or_else(|| left.double()?.partial_cmp(&right.double()?))
        .or_else(|| Some(left.text()?.cmp(right.text()?)))
        .or_else(|| Some(left.boolean()?.cmp(&right.boolean()?)));
    Some(order.is_some_and(match comparison {
        Comparison::Equal => Ordering::is_eq,
        Comparison::NotEqual => Ordering::is_ne,
        Comparison::Less => Ordering::is_lt,
        Comparison::AtMost => Ordering::is_le,
        Comparison::Greater => Ordering::is_gt,
        Comparison::AtLeast => Ordering::is_ge,
    }))
}

fn calculate(left: &Operand<'_>, operator: char, right: &Operand<'_>) -> Option<Operand<'static>> {
    if let Some((a, b)) = left.long().zip(right.long()) {
        let result = match operator {
            '+' => Some(a.wrapping_add(b)),
            '-' => Some(a.wrapping_sub(b)),
            '*' => Some(a.wrapping_mul(b)),
            _ => a.checked_div(b),
        };
        return result.map(Operand::Long);
    }
    let (a, b) = left.double().zip(right.double())?;
    Some(Operand::Double(match operator {
        '+' => a + b,
        '-' => a - b,
        '*' => a * b,
        _ => a / b,
    }))
}

/// Combines truth values with AND if `decisive` is false, or else with OR.
fn combine(truths: impl Iterator<Item = Option<bool>>, decisive: bool) -> Option<bool> {
    let mut result = Some(!decisive);
    for truth in truths {
        match truth {
            Some(value) if value == decisive => return truth,
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

impl<'a> Evaluation<'a> {
    fn truth(&mut self, expression: &'a Expression) -> Option<bool> {
        self.value(expression).boolean()
    }

    fn value(&mut self, expression: &'a Expression) -> Operand<'a> {
        self.steps += STEPS_PER_EXPRESSION;
        if self.steps > STEPS_MAX {
            return Operand::Null;
        }
        let truth = match expression {
            Expression::Literal(value) => return value.borrowed(),
            Expression::Variable(index) => {
                let value = &self.variables[*index];
                self.steps += value.text().map_or(0, str::len);
                return value.borrowed();
            }
            Expression::Arithmetic(first, rest) => {
                let first = self.value(first);
                return rest.iter().fold(first, |left, (operator, right)| {
                    calculate(&left, *operator, &self.value(right)).unwrap_or(Operand::Null)
                });
            }
            Expression::Not(operand) => self.truth(operand).map(|it| !it),
            Expression::And(operands) => combine(operands.iter().map(|it| self.truth(it)), false),
            Expression::Or(operands) => combine(operands.iter().map(|it| self.truth(it)), true),
            Expression::Compare(operands, comparison) => compare(
                &self.value(&operands[0]),
                &self.value(&operands[1]),
                *comparison,
            ),
            Expression::Between(operands) => {
                let [value, low, high] = operands.each_ref().map(|it| self.value(it));
                let bounds = [
                    compare(&value, &low, Comparison::AtLeast),
                    compare(&value, &high, Comparison::AtMost),
                ];
                combine(bounds.into_iter(), false)
            }
            Expression::In(operand, strings) => {
                let value = Some(self.value(operand)).filter(|it| *it != Operand::Null);
                value.map(|it| it.text().is_some_and(|it| strings.contains(it)))
            }
            Expression::Like(operand, pattern) => {
                let value = Some(self.value(operand)).filter(|it| *it != Operand::Null);
                value.map(|it| {
                    it.text()
                        .is_some_and(|it| pattern.matches(it, &mut self.steps, STEPS_MAX))
                })
            }
            Expression::IsNull(operand) => Some(self.value(operand) == Operand::Null),
        };
        truth.map_or(Operand::Null, Operand::Bool)
    }
}
