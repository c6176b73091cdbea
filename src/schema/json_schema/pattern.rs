//! Regular expressions with a cost that is known before they are compiled or matched.
//!
//! Only the linear-time engine is used. Lookaheads directly after a leading `^` become expressions
//! of their own. Other lookarounds and backreferences need backtracking and are not evaluated.

use std::sync::{LazyLock, OnceLock};

use jsonschema::{Draft, PatternOptions, ValidationOptions, Validator};
use serde_json::{Value, json};

/// The maximum length of an expression that is evaluated.
const SOURCE_BYTES_MAX: usize = 16 << 10;
/// The maximum nesting of groups in an expression that is evaluated.
const GROUP_DEPTH_MAX: usize = 32;
/// The maximum size of a compiled expression.
pub(super) const COMPILED_BYTES_MAX: usize = 10 << 20;
/// The estimated size of a compiled expression before any of its atoms.
const COMPILED_BYTES_MIN: usize = 16 << 10;
/// The size of the cache that an expression keeps on each thread that uses it.
const CACHE_BYTES_MAX: usize = 256 << 10;
/// Advancing this many states over one byte counts as one step.
const STATES_PER_STEP: usize = 8;

/// The value of `pattern`, or a key of `patternProperties`.
#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) source: String,
    /// Empty if the expression cannot be evaluated.
    clauses: Vec<Clause>,
    matchers: OnceLock<Option<Vec<Validator>>>,
}

/// An expression without lookaheads that must match, or must not.
#[derive(Debug)]
struct Clause {
    source: String,
    must_match: bool,
    size: Size,
}

#[derive(Clone, Copy, Debug, Default)]
struct Size {
    /// The number of automaton states that can be active at once.
    states: usize,
    /// The memory of the compiled form, which its time to compile is proportional to.
    bytes: usize,
}

impl Pattern {
    pub(super) fn new(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            clauses: clauses(source).unwrap_or_default(),
            matchers: OnceLock::new(),
        }
    }

    /// Returns whether the syntax is ECMA-262's, or else one that the engine understands.
    pub(super) fn is_valid(&self) -> bool {
        static SYNTAX: LazyLock<Option<Validator>> = LazyLock::new(|| {
            let options = options(COMPILED_BYTES_MIN).should_validate_formats(true);
            options.build(&json!({"format": "regex"})).ok()
        });
        let is_ecma = |syntax: &Validator| syntax.is_valid(&self.source.as_str().into());
        self.source.len() > SOURCE_BYTES_MAX
            || SYNTAX.as_ref().is_some_and(is_ecma)
            || self.matchers().is_some()
    }

    pub(super) fn compiled_bytes(&self) -> usize {
        self.clauses.iter().map(|it| it.size.bytes).sum()
    }

    pub(super) fn states(&self) -> usize {
        self.clauses.iter().map(|it| it.size.states).sum()
    }

    /// Returns whether the engine can evaluate the expression as it is written.
    pub(super) fn is_plain(&self) -> bool {
        self.clauses.len() == 1 && self.matchers().is_some()
    }

    /// Matches a string. Returns `None` if the expression cannot be evaluated.
    pub(super) fn matches(&self, string: &Value) -> Option<bool> {
        let mut clauses = self.clauses.iter().zip(self.matchers()?);
        Some(clauses.all(|(clause, matcher)| matcher.is_valid(string) == clause.must_match))
    }

    /// Returns whether different literal prefixes prove that no string matches both expressions.
    pub(super) fn excludes(&self, other: &Self) -> bool {
        let mut pairs = self.prefix().bytes().zip(other.prefix().bytes());
        pairs.any(|(a, b)| a != b)
    }

    fn prefix(&self) -> &str {
        let is_usable = |it: &&str| !self.clauses.is_empty() && !it.contains('|');
        let anchored = self.source.strip_prefix('^').filter(is_usable);
        let text = anchored.unwrap_or_default();
        let is_literal = |it: &u8| it.is_ascii_alphanumeric() || b"_-:/@".contains(it);
        let length = text.bytes().take_while(is_literal).count();
        let is_last_optional = text[length..].starts_with(['?', '*', '{']);
        &text[..length.saturating_sub(usize::from(is_last_optional))]
    }

    fn matchers(&self) -> Option<&[Validator]> {
        let compile = |clause: &Clause| {
            let schema = json!({"pattern": clause.source});
            options(clause.size.bytes).build(&schema).ok()
        };
        let compile_all = || self.clauses.iter().map(compile).collect();
        let matchers = self.matchers.get_or_init(compile_all).as_deref();
        matchers.filter(|it| !it.is_empty())
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

/// Returns the steps that expressions with this many states take on a text of this length.
pub(super) fn matching_steps(states: usize, bytes: usize) -> usize {
    states.saturating_mul(bytes + 1) / STATES_PER_STEP
}

/// Returns the options for every use of the `jsonschema` crate.
pub(super) fn options(compiled_bytes_max: usize) -> ValidationOptions<'static> {
    let engine = PatternOptions::regex()
        .size_limit(compiled_bytes_max)
        .dfa_size_limit(CACHE_BYTES_MAX);
    jsonschema::options()
        .offline()
        .with_draft(Draft::Draft202012)
        .with_pattern_options(engine)
}

fn clauses(source: &str) -> Option<Vec<Clause>> {
    let clause = |source: String, must_match| {
        Some(Clause {
            size: measure(&source)?,
            source,
            must_match,
        })
    };
    if source.len() > SOURCE_BYTES_MAX {
        return None;
    }
    if !source.starts_with("^(?=") && !source.starts_with("^(?!") {
        return Some(vec![clause(source.to_owned(), true)?]);
    }

    let mut clauses = Vec::new();
    let mut rest = &source[1..];
    while rest.starts_with("(?=") || rest.starts_with("(?!") {
        let end = 3 + find_outside_groups(&rest[3..], Token::Close)?;
        let body = format!("^(?:{})", &rest[3..end]);
        clauses.push(clause(body, rest.starts_with("(?="))?);
        rest = &rest[end + 1..];
    }
    if rest.starts_with(['*', '+', '?', '{']) || find_outside_groups(rest, Token::Or).is_some() {
        return None;
    }
    clauses.push(clause(format!("^{rest}"), true)?);
    Some(clauses)
}

fn find_outside_groups(source: &str, wanted: Token) -> Option<usize> {
    let (mut at, mut depth) = (0, 0_usize);
    while let Some((token, length)) = next_token(&source[at..]) {
        match token {
            _ if token == wanted && depth == 0 => return Some(at),
            Token::Open | Token::Unsupported => depth += 1,
            Token::Close => depth = depth.checked_sub(1)?,
            _ => {}
        }
        at += length;
    }
    None
}

/// Estimates the size of an expression, in which a counted repetition copies its operand.
fn measure(source: &str) -> Option<Size> {
    let add = |a: Size, b: Size| Size {
        states: a.states.saturating_add(b.states),
        bytes: a.bytes.saturating_add(b.bytes),
    };
    let mut enclosing = Vec::new();
    let (mut before, mut last) = (Size::default(), Size::default());
    // Whether the last atom can start at only one offset, so that one copy is active at a time.
    let mut is_aligned = false;
    let mut rest = source;
    while let Some((token, length)) = next_token(rest) {
        rest = &rest[length..];
        if let Token::Repeat { copies, is_exact } = token {
            last.bytes = last.bytes.saturating_mul(copies);
            last.states = (last.states).saturating_mul(if is_aligned { 1 } else { copies });
            last = add(last, Size::atom(64));
            is_aligned &= is_exact && copies > 1;
            continue;
        }
        before = add(before, std::mem::take(&mut last));
        match token {
            Token::Atom { bytes } => last = Size::atom(bytes),
            Token::Start | Token::Or => last = Size::atom(64),
            Token::Open if enclosing.len() < GROUP_DEPTH_MAX => {
                enclosing.push(std::mem::replace(&mut before, Size::atom(128)));
            }
            Token::Close => last = std::mem::replace(&mut before, enclosing.pop()?),
            _ => return None,
        }
        is_aligned = token == Token::Start || (is_aligned && matches!(token, Token::Atom { .. }));
    }

    // The translation to the engine's syntax parses the expression again for each such escape.
    let is_rare = |it: &&[u8]| matches!(it, [b'\\', b'c' | b'0' | b'b' | b'u' | 0x80..]);
    let reparsed = source.as_bytes().windows(2).filter(is_rare).count() * source.len();
    let size = add(before, last);
    (enclosing.is_empty() && reparsed <= COMPILED_BYTES_MAX).then(|| Size {
        states: size.states.min(COMPILED_BYTES_MAX),
        bytes: (size.bytes.saturating_add(COMPILED_BYTES_MIN + reparsed)).min(COMPILED_BYTES_MAX),
    })
}

impl Size {
    const fn atom(bytes: usize) -> Self {
        Self { states: 1, bytes }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Atom { bytes: usize },
    Repeat { copies: usize, is_exact: bool },
    Start,
    Or,
    Open,
    Close,
    Unsupported,
}

/// Returns the first token and its length.
fn next_token(text: &str) -> Option<(Token, usize)> {
    let repeat = |copies, is_exact| Token::Repeat { copies, is_exact };
    let atom = |length: usize| {
        let bytes = atom_bytes(&text[..length]);
        (Token::Atom { bytes }, length)
    };
    let mut characters = text.chars();
    Some(match characters.next()? {
        '^' => (Token::Start, 1),
        '|' => (Token::Or, 1),
        ')' => (Token::Close, 1),
        '(' => group_token(text),
        '*' | '+' | '?' => (repeat(1, false), 1),
        '{' => {
            let is_part = |it: &u8| matches!(it, b'0'..=b'9' | b',' | b' ');
            let end = 1 + text[1..].bytes().take_while(is_part).count();
            let counts = text[1..end].split(',').map(str::trim);
            let counts = counts.filter(|it| !it.is_empty());
            match counts.map(|it| it.parse().unwrap_or(usize::MAX)).max() {
                Some(copies) if text[end..].starts_with('}') => {
                    (repeat(copies.max(1), !text[..end].contains(',')), end + 1)
                }
                _ => atom(1),
            }
        }
        '[' => {
            let mut is_escaped = false;
            let end = text.bytes().position(|byte| {
                let is_end = byte == b']' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            });
            atom(end.map_or(text.len(), |end| end + 1))
        }
        '\\' => match characters.next() {
            Some('p' | 'P' | 'u' | 'x') if characters.next() == Some('{') => {
                atom(text.find('}').map_or(text.len(), |end| end + 1))
            }
            Some('p' | 'P') => atom(text.ceil_char_boundary(3)),
            escaped => atom(1 + escaped.map_or(0, char::len_utf8)),
        },
        other => atom(other.len_utf8()),
    })
}

fn group_token(text: &str) -> (Token, usize) {
    let Some(rest) = text.strip_prefix("(?") else {
        return (Token::Open, 1);
    };
    // The flags `m` and `x` would change what the other tokens mean.
    let flags = rest.bytes().take_while(|it| b"isu-".contains(it)).count();
    match rest.as_bytes()[flags..] {
        [b':', ..] => (Token::Open, 3 + flags),
        [b')', ..] => (Token::Open, 2 + flags),
        [b'<', b'=' | b'!', ..] => (Token::Unsupported, 2),
        [b'<', ..] => (Token::Open, 3),
        _ => (Token::Unsupported, 2),
    }
}

/// Estimates the compiled size of a character, an escape or a class, which grows with the number
/// of UTF-8 sequences that it matches.
fn atom_bytes(atom: &str) -> usize {
    let count = |wanted: &[u8]| {
        let pairs = atom.as_bytes().windows(2);
        let escapes = pairs.filter(|it| it[0] == b'\\' && wanted.contains(&it[1]));
        escapes.count()
    };
    let is_wide = atom == "." || atom.starts_with("[^") || (atom.len() > 4 && !atom.is_ascii());
    let wide = usize::from(is_wide) + count(b"sSDWux");
    256 + 32 * atom.len() + (2 << 10) * wide + (64 << 10) * count(b"pP")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn common_expressions_compile_within_their_estimated_size() {
        for (source, text, expected) in [
            (r"^[\p{L} .'-]{1,8}x?$", "Zoë", Some(true)),
            (r"^\S{1,40}@[^@]{1,40}\.\w+$", "a@b.c", Some(true)),
            (r"(?i)^a.{0,200}k$", "A-K", Some(true)),
            (r"^(?<year>\d{4})-\d\d$", "2020-1", Some(false)),
            (r"^(?!\s*$).+", "  ", Some(false)),
            (r"^(?=.*\d)(?=.*[a-z)]).{4,}$", "ab12", Some(true)),
            (r"^(?=a)a|b", "b", None),
            (r"^((?!a).)*$", "b", None),
            (r"(a)\1", "aa", None),
        ] {
            let pattern = Pattern::new(source);
            assert!(pattern.is_valid(), "{source}");
            assert_eq!(pattern.matches(&text.into()), expected, "{source}");
        }
        assert!(!Pattern::new("(a").is_valid() && !Pattern::new("[b-a]").is_valid());
    }

    #[test]
    fn counted_repetitions_multiply_the_states_unless_they_are_anchored() {
        let states = |source| Pattern::new(source).states();
        assert!(states("^ab.{0,4000}$") < 10);
        assert!(states("^a*.{0,4000}$") > 4000 && states("^a|.{4000}") > 4000);
        assert!(states("^((a?){50}){50}") > 2500);
    }

    proptest! {
        #[test]
        fn any_text_can_be_measured(source in r"(\^\(\?[=!])?[\\\[\](){}?*|^<:,9pxé]{0,12}") {
            let pattern = Pattern::new(&source);
            prop_assert!(!pattern.excludes(&pattern));
        }
    }
}
