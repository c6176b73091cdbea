//! Splits `.proto` source into tokens.

use super::limits::{FILE_TOKENS_MAX, NAME_BYTES_MAX};
use crate::common::{InvalidSchema, excerpt};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// An identifier, or several with dots before or between them.
    Name(&'a str),
    Number(&'a str),
    /// A string without its quotes, and with its escapes.
    Text(&'a str),
    Symbol(char),
    End,
}

pub(super) struct Lexer<'a> {
    text: &'a str,
    /// The token that has not been consumed yet.
    pub token: Token<'a>,
    /// The offset of that token.
    pub start: usize,
    end: usize,
    pub count: usize,
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Result<Self, InvalidSchema> {
        let mut lexer = Self {
            text: text.strip_prefix('\u{feff}').unwrap_or(text),
            token: Token::End,
            start: 0,
            end: 0,
            count: 0,
        };
        lexer.advance()?;
        Ok(lexer)
    }

    pub fn error_at(&self, offset: usize, reason: &str) -> InvalidSchema {
        let before = &self.text[..self.text.floor_char_boundary(offset)];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
        InvalidSchema(format!("line {line}, column {column}: {reason}"))
    }

    pub fn error(&self, reason: &str) -> InvalidSchema {
        self.error_at(self.start, reason)
    }

    pub fn expected(&self, what: &str) -> InvalidSchema {
        self.error(&match self.token {
            Token::End => format!("expected {what}, but reached end of file"),
            _ => format!("expected {what}, but found '{}'", excerpt(self.spelling())),
        })
    }

    /// Returns the source of the current token.
    pub fn spelling(&self) -> &'a str {
        &self.text[self.start..self.end]
    }

    pub fn accept(&mut self, symbol: char) -> Result<bool, InvalidSchema> {
        let is_next = self.token == Token::Symbol(symbol);
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    pub fn expect(&mut self, symbol: char) -> Result<(), InvalidSchema> {
        match self.accept(symbol)? {
            true => Ok(()),
            false => Err(self.expected(&format!("'{symbol}'"))),
        }
    }

    pub fn name(&mut self) -> Result<&'a str, InvalidSchema> {
        let Token::Name(name) = self.token else {
            return Err(self.expected("a name"));
        };
        self.advance()?;
        Ok(name)
    }

    /// Reads one or more adjacent strings.
    pub fn string(&mut self) -> Result<Vec<u8>, InvalidSchema> {
        if !matches!(self.token, Token::Text(_)) {
            return Err(self.expected("a string"));
        }
        let mut bytes = Vec::new();
        while let Token::Text(text) = self.token {
            bytes.extend(unescape(text).ok_or_else(|| self.error("invalid escape in a string"))?);
            self.advance()?;
        }
        Ok(bytes)
    }

    /// Moves to the next token.
    pub fn advance(&mut self) -> Result<(), InvalidSchema> {
        self.skip_whitespace_and_comments()?;
        let rest = &self.text[self.start..];
        let (token, length) = match rest.as_bytes() {
            [] => (Token::End, 0),
            [quote @ (b'"' | b'\''), ..] => {
                let length = string_length(rest.as_bytes(), *quote)
                    .ok_or_else(|| self.error("the string does not end on its line"))?;
                (Token::Text(&rest[1..length - 1]), length)
            }
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
                let length = number_length(rest.as_bytes());
                (Token::Number(&rest[..length]), length)
            }
            [b'.', first, ..] | [first, ..] if is_name_start(*first) => {
                let length = name_length(rest.as_bytes());
                (Token::Name(&rest[..length]), length)
            }
            [symbol, ..] if b"{}[]()<>=;:,.+-/".contains(symbol) => {
                (Token::Symbol(char::from(*symbol)), 1)
            }
            _ => {
                let character = rest.chars().next().unwrap_or_default();
                return Err(self.error(&format!("unexpected character {character:?}")));
            }
        };
        (self.token, self.end) = (token, self.start + length);
        self.count += length.min(1);

        if length > NAME_BYTES_MAX && !matches!(token, Token::Text(_)) {
            let reason = format!("a name or number is longer than {NAME_BYTES_MAX} bytes");
            return Err(self.error(&reason));
        }
        if self.count > FILE_TOKENS_MAX {
            return Err(self.error(&format!("the file has more than {FILE_TOKENS_MAX} tokens")));
        }
        Ok(())
    }

    fn skip_whitespace_and_comments(&mut self) -> Result<(), InvalidSchema> {
        self.start = self.end;
        loop {
            let rest = &self.text[self.start..];
            self.start += match rest.as_bytes() {
                [b' ' | b'\t'..=b'\r', ..] => 1,
                [b'/', b'/', ..] => rest.find('\n').unwrap_or(rest.len()),
                [b'/', b'*', ..] => match rest[2..].find("*/") {
                    Some(length) => length + 4,
                    None => return Err(self.error("the comment does not end")),
                },
                _ => return Ok(()),
            };
        }
    }
}

const fn is_name_start(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_'
}

pub(super) fn is_identifier(text: &str) -> bool {
    text.bytes().next().is_some_and(is_name_start)
        && text
            .bytes()
            .all(|it| is_name_start(it) || it.is_ascii_digit())
}

fn name_length(bytes: &[u8]) -> usize {
    let is_part = |at: &usize| match bytes[*at..] {
        [b'.', next, ..] => is_name_start(next),
        [byte, ..] => is_name_start(byte) || byte.is_ascii_digit(),
        [] => false,
    };
    (0..bytes.len()).take_while(is_part).count()
}

fn number_length(bytes: &[u8]) -> usize {
    let is_part = |at: &usize| match bytes[*at] {
        b'+' | b'-' => matches!(bytes[..*at], [.., b'e' | b'E']),
        byte => byte == b'.' || byte.is_ascii_alphanumeric(),
    };
    (0..bytes.len()).take_while(is_part).count()
}

/// Returns the length of a string with both quotes.
fn string_length(bytes: &[u8], quote: u8) -> Option<usize> {
    let mut at = 1;
    loop {
        match *bytes.get(at)? {
            b'\n' => return None,
            b'\\' => at += 2,
            byte if byte == quote => return Some(at + 1),
            _ => at += 1,
        }
    }
}

/// Replaces the C-style escapes in a string.
pub(super) fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escaped)) = rest.split_once('\\') {
        out.extend(plain.as_bytes());
        let (letter, after) = escaped.split_at_checked(1)?;
        rest = after;
        match letter.as_bytes()[0] {
            b'0'..=b'7' => {
                rest = escaped;
                out.push(take_digits(&mut rest, 8, 1, 3)?.to_le_bytes()[0]);
            }
            b'x' | b'X' => out.push(take_digits(&mut rest, 16, 1, 2)?.to_le_bytes()[0]),
            letter @ (b'u' | b'U') => {
                let count = if letter == b'u' { 4 } else { 8 };
                let mut code = take_digits(&mut rest, 16, count, count)?;
                if (0xd800..0xdc00).contains(&code) {
                    rest = rest.strip_prefix("\\u")?;
                    let low = take_digits(&mut rest, 16, 4, 4)?.checked_sub(0xdc00)?;
                    code = (low < 0x400).then(|| 0x10000 + ((code - 0xd800) << 10) + low)?;
                }
                out.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
            }
            letter => {
                let at = b"abfnrtv\\'\"?".iter().position(|it| *it == letter)?;
                out.push(b"\x07\x08\x0c\n\r\t\x0b\\'\"?"[at]);
            }
        }
    }
    out.extend(rest.as_bytes());
    Some(out)
}

fn take_digits(rest: &mut &str, radix: u32, least: usize, most: usize) -> Option<u32> {
    let digits = rest.chars().take(most).take_while(|it| it.is_digit(radix));
    let (digits, after) = rest.split_at(digits.count());
    *rest = after;
    let number = u32::from_str_radix(digits, radix).ok();
    number.filter(|_| digits.len() >= least)
}

/// Parses a decimal, octal or hexadecimal integer with an optional minus sign.
pub(super) fn parse_integer(word: &str) -> Option<i128> {
    let unsigned = word.strip_prefix('-').unwrap_or(word);
    let (digits, radix) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&unsigned[2..], 16),
        [b'0', ..] => (unsigned, 8),
        _ => (unsigned, 10),
    };
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
    Some(match word.starts_with('-') {
        true => -magnitude,
        false => magnitude,
    })
}
