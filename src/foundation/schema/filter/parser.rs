//! Parses a field filter: conditions of the form `path operator value`, joined by `and` and `or`.

use super::condition::{Condition, Operand, Operator, Source};
use crate::json::tokens::quoted_len;

const TEXT_BYTES_MAX: usize = 1000;
/// Each condition reads the record once more, so their number is limited.
const CONDITIONS_MAX: usize = 8;
/// Longer symbols come first, because `>` is a prefix of `>=`.
const OPERATORS: [(&str, Operator); 8] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::AtMost),
    (">=", Operator::AtLeast),
    ("=", Operator::Equal),
    ("<", Operator::Less),
    (">", Operator::Greater),
    ("~", Operator::Contains),
];
const JOIN_HINT: &str = "Join conditions with \"and\" or \"or\"";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Conjunction {
    And,
    Or,
}

/// Returns the alternatives of a filter. Each is a list of conditions that must all hold.
pub(super) fn parse(text: &str) -> Result<Vec<Vec<Condition>>, String> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("the filter is longer than {TEXT_BYTES_MAX} bytes."));
    }

    let mut parser = Parser { rest: text };
    let (mut alternatives, mut conditions) = (Vec::new(), Vec::new());
    for _ in 0..CONDITIONS_MAX {
        conditions.push(parser.condition()?);
        let rest = parser.rest.trim_start();
        if rest.is_empty() {
            alternatives.push(conditions);
            return Ok(alternatives);
        }

        let unexpected = || format!("unexpected {rest:?}. {JOIN_HINT}.");
        let (conjunction, after) = conjunction(rest).ok_or_else(unexpected)?;
        if conjunction == Conjunction::Or {
            alternatives.push(std::mem::take(&mut conditions));
        }
        parser.rest = after;
    }
    Err(format!("a filter has at most {CONDITIONS_MAX} conditions."))
}

/// Returns the conjunction that starts `text`, and the text after it.
fn conjunction(text: &str) -> Option<(Conjunction, &str)> {
    let (word, after) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    match word.to_ascii_lowercase().as_str() {
        "and" | "&&" => Some((Conjunction::And, after)),
        "or" | "||" => Some((Conjunction::Or, after)),
        _ => None,
    }
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn condition(&mut self) -> Result<Condition, String> {
        self.rest = self.rest.trim_start();
        if self.rest.starts_with('(') {
            return Err(
                "parentheses are not supported. \"and\" takes precedence over \"or\".".to_owned(),
            );
        }

        let start = self.rest;
        let (source, path) = self.field()?;
        let field = start[..start.len() - self.rest.len()].to_owned();

        self.rest = self.rest.trim_start();
        let Some((symbol, operator)) = OPERATORS.into_iter().find(|it| self.accept(it.0)) else {
            return Err(format!(
                "expected =, !=, >, >=, <, <= or ~ after {field:?}, as in total>100. To search \
                 for text anywhere in a record, use Contains in the console, or --grep."
            ));
        };

        self.rest = self.rest.trim_start();
        let operand = match self.quoted()? {
            Some(text) => Operand::new(text, true),
            None => Operand::new(self.bare_value(&format!("{field}{symbol}"))?, false),
        };
        Ok(Condition {
            field,
            source,
            path,
            operator,
            operand,
        })
    }

    fn field(&mut self) -> Result<(Source, Vec<String>), String> {
        // Paths may start as they do in JSONPath and jq.
        let is_rooted = self.accept("$.") || self.accept(".");
        let is_plain = !is_rooted && !self.rest.starts_with(['"', '\'']);
        let mut path = Vec::new();
        if !self.rest.starts_with('[') {
            path.push(self.name()?);
        }
        loop {
            if self.accept(".") {
                path.push(self.name()?);
            } else if self.accept("[") {
                path.extend(self.index()?);
            } else {
                break;
            }
        }

        // Other names that start with `@` are ordinary fields, such as `@timestamp`.
        Ok(match path.split_first().filter(|_| is_plain) {
            Some((first, rest)) if first == "@key" => (Source::Key, rest.to_vec()),
            Some((first, rest)) if first == "@value" => (Source::Value, rest.to_vec()),
            Some((first, [])) if first == "@header" => {
                return Err("name the header, as in @header.NAME=value.".to_owned());
            }
            Some((first, rest)) if first == "@header" => {
                (Source::Header(rest.join(".")), Vec::new())
            }
            _ => (Source::Value, path),
        })
    }

    fn name(&mut self) -> Result<String, String> {
        if let Some(name) = self.quoted()? {
            return Ok(name);
        }
        let end = self
            .rest
            .find(|it: char| it.is_whitespace() || ".[]=!<>~".contains(it));
        match self.take(end.unwrap_or(self.rest.len())) {
            "" if self.rest.is_empty() => Err("expected a field name at the end.".to_owned()),
            "" => Err(format!("expected a field name before {:?}.", self.rest)),
            name => Ok(name.to_owned()),
        }
    }

    /// Parses what follows a `[`. Returns `None` for `[]` and `[*]`, which mean any item.
    fn index(&mut self) -> Result<Option<String>, String> {
        let invalid = || "an array index is a number or *, as in items[0].".to_owned();
        let index = self.take(self.rest.find(']').ok_or_else(invalid)?);
        self.accept("]");
        match index {
            "" | "*" => Ok(None),
            _ if index.parse::<usize>().is_ok() => Ok(Some(index.to_owned())),
            _ => Err(invalid()),
        }
    }

    /// Parses a JSON string, or text in single quotes, if one comes next.
    fn quoted(&mut self) -> Result<Option<String>, String> {
        let rest = self.rest;
        let unclosed = || format!("the closing quote of {rest} is missing.");
        if self.accept("'") {
            let text = self.take(self.rest.find('\'').ok_or_else(unclosed)?);
            self.accept("'");
            Ok(Some(text.to_owned()))
        } else if rest.starts_with('"') {
            let text = self.take(quoted_len(rest).ok_or_else(unclosed)?);
            serde_json::from_str(text)
                .map(Some)
                .map_err(|_| format!("{text} has an invalid escape. Write a backslash as \\\\."))
        } else {
            Ok(None)
        }
    }

    /// Parses a value without quotes, which ends at the next conjunction.
    fn bare_value(&mut self, after: &str) -> Result<String, String> {
        let rest = self.rest;
        let end = rest
            .match_indices(char::is_whitespace)
            .find(|(at, space)| conjunction(&rest[at + space.len()..]).is_some());
        match self.take(end.map_or(rest.len(), |it| it.0)).trim_end() {
            "" => Err(format!(
                "expected a value after {after:?}. Write an empty string as \"\"."
            )),
            value if value.contains(['=', '<', '>', '~']) => Err(format!(
                "the value {value:?} contains an operator. {JOIN_HINT}, or put the value in \
                 quotes."
            )),
            value => Ok(value.to_owned()),
        }
    }

    /// Consumes `prefix` if it comes next.
    fn accept(&mut self, prefix: &str) -> bool {
        let after = self.rest.strip_prefix(prefix);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn take(&mut self, len: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(len);
        taken
    }
}
