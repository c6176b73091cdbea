//! Reads what matches one character: a literal, an escape, a dot, or a class in brackets.

use regex_syntax::hir::{self, ClassUnicode, ClassUnicodeRange, HirKind};

use crate::json::parser::unicode_escape;
use crate::json_schema::meter::Defect;

/// The memory of a range, in its class and in the parser's index of classes.
const RANGE_BYTES: usize = 20;
/// JavaScript's white space and line terminators, in the syntax of `regex_syntax`.
const SPACE: &str = r"[\t-\r\p{Zs}\u2028\u2029\uFEFF]";

/// A set of characters, as sorted ranges.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class(pub(super) Box<[ClassUnicodeRange]>);

impl Class {
    pub(super) fn dot(includes_line_ends: bool) -> Self {
        let ends = ['\n', '\r', '\u{2028}', '\u{2029}'].into_iter();
        let ends = ends.filter(|_| !includes_line_ends);
        let mut set = ClassUnicode::new(ends.map(|it| ClassUnicodeRange::new(it, it)));
        set.negate();
        Self(set.ranges().into())
    }

    /// Returns the characters that `\b` regards as parts of words.
    pub(super) fn word() -> Option<Self> {
        Some(Self(look_up(r"\w")?.ranges().into()))
    }

    pub(super) fn contains(&self, character: char) -> bool {
        let index = self.0.partition_point(|it| it.end() < character);
        self.0.get(index).is_some_and(|it| it.start() <= character)
    }
}

/// The text that is left of an expression, and what reading it has cost.
pub(super) struct Scanner<'a> {
    pub(super) rest: &'a str,
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
}

enum Item {
    /// A code point, which can be a surrogate.
    Single(u32),
    Set(ClassUnicode),
}

impl<'a> Scanner<'a> {
    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), Defect> {
        self.bytes += bytes;
        (self.bytes <= self.bytes_max)
            .then_some(())
            .ok_or(Defect::TooLarge)
    }

    pub(super) fn accept(&mut self, prefix: &str) -> bool {
        self.rest
            .strip_prefix(prefix)
            .map(|it| self.rest = it)
            .is_some()
    }

    pub(super) fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// Reads the text between two ASCII delimiters, if all of it is allowed.
    pub(super) fn enclosed(
        &mut self,
        [open, close]: [char; 2],
        is_allowed: impl Fn(char) -> bool,
    ) -> Option<&'a str> {
        let inner = self.rest.strip_prefix(open)?;
        let (inner, rest) = inner.split_at(inner.find(|it| !is_allowed(it))?);
        self.rest = rest.strip_prefix(close).filter(|_| !inner.is_empty())?;
        Some(inner)
    }

    fn character(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.take(character.len_utf8());
        Some(character)
    }

    pub(super) fn class(&mut self, ignores_case: bool) -> Result<Class, Defect> {
        let mut ranges = Vec::new();
        let mut is_negated = false;
        if self.accept("[") {
            is_negated = self.accept("^");
            self.bracketed(ignores_case, &mut ranges)?;
        } else {
            let item = self.item(ignores_case)?;
            self.add(item, ignores_case, &mut ranges)?;
        }
        let mut set = ClassUnicode::new(ranges);
        if is_negated {
            set.negate();
        }
        Ok(Class(set.ranges().into()))
    }

    fn bracketed(
        &mut self,
        ignores_case: bool,
        ranges: &mut Vec<ClassUnicodeRange>,
    ) -> Result<(), Defect> {
        // As in Java and Python, `[^]]` has a bracket as its member. `[^]` alone is any character.
        let after = self.rest.strip_prefix(']').unwrap_or_default();
        let mut is_member = after.starts_with("[]") || first_bracket(after) == Some(b']');
        while std::mem::take(&mut is_member) || !self.accept("]") {
            let first = self.item(ignores_case)?;
            if self.rest.starts_with("-]") || !self.accept("-") {
                self.add(first, ignores_case, ranges)?;
                continue;
            }
            match (first, self.item(ignores_case)?) {
                (Item::Single(low), Item::Single(mut high)) => {
                    // Written for UTF-16, `\uD83D\uDE00-\uDE4F` varies the second code unit.
                    if low > 0xFFFF && (0xDC00..0x10000).contains(&high) {
                        high = (low & !0x3FF) | (high.min(0xDFFF) & 0x3FF);
                    }
                    let set = self.folded(between(low, high)?, ignores_case)?;
                    self.add(Item::Set(set), false, ranges)?;
                }
                (first, last) => {
                    for item in [first, Item::Single('-'.into()), last] {
                        self.add(item, ignores_case, ranges)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        item: Item,
        ignores_case: bool,
        ranges: &mut Vec<ClassUnicodeRange>,
    ) -> Result<(), Defect> {
        let set = match item {
            Item::Single(code) => self.folded(between(code, code)?, ignores_case)?,
            Item::Set(set) => set,
        };
        ranges.extend(set.ranges());
        self.charge(set.ranges().len() * RANGE_BYTES)
    }

    fn folded(
        &mut self,
        mut set: ClassUnicode,
        ignores_case: bool,
    ) -> Result<ClassUnicode, Defect> {
        if ignores_case {
            // Folding visits every character, and the limit on memory also bounds the time.
            self.charge(set.iter().map(ClassUnicodeRange::len).sum())?;
            set.case_fold_simple();
        }
        Ok(set)
    }

    fn item(&mut self, ignores_case: bool) -> Result<Item, Defect> {
        if let Some((code, length)) = unicode_escape(self.rest.as_bytes()) {
            self.take(length);
            return Ok(Item::Single(code));
        }
        let first = self.character().ok_or(Defect::OpenClass)?;
        if first != '\\' {
            return Ok(Item::Single(first.into()));
        }
        let escape = self.rest;
        let letter = self.character().ok_or(Defect::Escape)?;
        let set = match letter {
            'd' | 'D' => look_up("[0-9]"),
            'w' | 'W' => look_up("[0-9A-Za-z_]"),
            's' | 'S' => look_up(SPACE),
            'p' | 'P' => self.property()?,
            _ => None,
        };
        if let Some(set) = set {
            let mut set = self.folded(set, ignores_case)?;
            if letter.is_ascii_uppercase() {
                set.negate();
            }
            return Ok(Item::Set(set));
        }
        if let Some(code) = self.escaped_code(letter) {
            return Ok(Item::Single(code));
        }

        self.rest = escape;
        Ok(Item::Single(match letter {
            'c' => '\\'.into(),
            '0'..='7' => {
                let digits = escape.bytes().take(if letter < '4' { 3 } else { 2 });
                let length = digits.take_while(|it| matches!(it, b'0'..=b'7')).count();
                u32::from_str_radix(self.take(length), 8).unwrap_or(0)
            }
            _ => self.character().unwrap_or(letter).into(),
        }))
    }

    /// Reads the rest of an escape that stands for another character.
    fn escaped_code(&mut self, letter: char) -> Option<u32> {
        let digits = match letter {
            '0' if !self.rest.starts_with(|it: char| it.is_ascii_digit()) => return Some(0),
            'c' => {
                let letter = self.character().filter(char::is_ascii_alphabetic)?;
                return Some(u32::from(letter) % 32);
            }
            'u' | 'U' | 'x' if self.rest.starts_with('{') => {
                self.enclosed(['{', '}'], |it| it.is_ascii_hexdigit())?
            }
            'U' | 'x' => self.take(self.rest.get(..if letter == 'x' { 2 } else { 8 })?.len()),
            _ => {
                return "btnvfr"
                    .chars()
                    .zip(8..)
                    .find(|it| it.0 == letter)
                    .map(|it| it.1);
            }
        };
        let code = u32::from_str_radix(digits, 16).ok()?;
        (code <= char::MAX.into() && !digits.starts_with('+')).then_some(code)
    }

    /// Reads what follows `\p`. Without a name, that is just the letter.
    fn property(&mut self) -> Result<Option<ClassUnicode>, Defect> {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || " _-=:!.".contains(it);
        let Some(name) = self.enclosed(['{', '}'], is_allowed) else {
            let letter = self.character().filter(char::is_ascii_alphabetic);
            return Ok(letter.and_then(|it| look_up(&format!(r"\p{it}"))));
        };
        if matches!(name.rsplit('=').next(), Some("Cs" | "Surrogate")) {
            return Ok(Some(ClassUnicode::empty()));
        }
        look_up(&format!(r"\p{{{name}}}"))
            .map(Some)
            .ok_or(Defect::Property)
    }
}

/// Returns the first square bracket that is not escaped.
fn first_bracket(text: &str) -> Option<u8> {
    let mut is_escaped = false;
    text.bytes().find(|byte| {
        let is_bracket = !is_escaped && matches!(byte, b'[' | b']');
        is_escaped = !is_escaped && *byte == b'\\';
        is_bracket
    })
}

/// Returns the characters in a range of code points. No string contains a surrogate.
fn between(low: u32, high: u32) -> Result<ClassUnicode, Defect> {
    let start = char::from_u32(low).unwrap_or('\u{E000}');
    let end = char::from_u32(high).unwrap_or('\u{D7FF}');
    let range = (start <= end).then(|| ClassUnicodeRange::new(start, end));
    (low <= high)
        .then(|| ClassUnicode::new(range))
        .ok_or(Defect::Range)
}

fn look_up(class: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(class).ok()?.into_kind() {
        HirKind::Class(hir::Class::Unicode(set)) => Some(set),
        HirKind::Literal(literal) => {
            let code = str::from_utf8(&literal.0).ok()?.chars().next()?.into();
            between(code, code).ok()
        }
        _ => Some(ClassUnicode::empty()),
    }
}
