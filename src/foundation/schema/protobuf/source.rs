//! Parses `.proto` source.
//!
//! protox parses the declarations. It returns only a descriptor, which loses the spelling of
//! options and the grouping of ranges, and the canonical text has both. These statements are
//! therefore parsed here, and protox gets a placeholder option for each. It sees no comments or
//! strings, and only input that is within the limits.

use super::convert::{Lifted, Origin, convert};
use super::lexer::{Lexer, Token, parse_integer};
use super::limits::NESTING_MAX;
use super::option_syntax::{parse_setting, parse_setting_list};
use super::tree::{Extensions, File, Import, ImportKind, Options, Range, Reserved, Syntax};
use crate::common::{InvalidSchema, SCHEMA_BYTES_MAX};

pub(super) fn parse_source(text: &str) -> Result<File, InvalidSchema> {
    let mut scanner = Scanner {
        lexer: Lexer::new(text)?,
        skeleton: String::new(),
        offsets: Vec::new(),
        lifted: Vec::new(),
        imports: Vec::new(),
        depth: 0,
        copied_option_bytes: 0,
    };
    let syntax = scanner.syntax()?;
    while scanner.lexer.token != Token::End {
        scanner.statement()?;
    }

    let parsed = protox::file::File::from_source("", &scanner.skeleton);
    let descriptor = parsed.map_err(|error| scanner.locate(&error))?.into();
    Ok(File {
        syntax,
        imports: scanner.imports,
        tokens: scanner.lexer.count,
        ..convert(descriptor, scanner.lifted, Origin::Source)?
    })
}

struct Scanner<'a> {
    lexer: Lexer<'a>,
    /// The text for protox, with one token or placeholder on each line.
    skeleton: String,
    /// The offset in the source of each line of the skeleton.
    offsets: Vec<usize>,
    lifted: Vec<Lifted>,
    imports: Vec<Import>,
    depth: usize,
    copied_option_bytes: usize,
}

impl Scanner<'_> {
    fn emit(&mut self, offset: usize, line: &str) {
        self.skeleton.push_str(line);
        self.skeleton.push('\n');
        self.offsets.push(offset);
    }

    /// Moves the position of an error from the skeleton to the source.
    fn locate(&self, error: &protox::Error) -> InvalidSchema {
        // Only the debug format has the position, as `file:line:column: reason`.
        let details = format!("{error:?}");
        let line = details.split(':').nth(1).and_then(|it| it.parse().ok());
        let offset = line.and_then(|line: usize| self.offsets.get(line.checked_sub(1)?));
        match offset {
            Some(offset) => self.lexer.error_at(*offset, &error.to_string()),
            None => InvalidSchema(error.to_string()),
        }
    }

    fn syntax(&mut self) -> Result<Option<Syntax>, InvalidSchema> {
        match self.lexer.token {
            Token::Name("edition") => return Err(self.lexer.error(Syntax::EDITIONS_ERROR)),
            Token::Name("syntax") => self.lexer.advance()?,
            _ => return Ok(None),
        }
        self.lexer.expect('=')?;
        let start = self.lexer.start;
        let name = self.lexer.string()?;
        let syntax = Syntax::parse(&name).map_err(|reason| self.lexer.error_at(start, reason))?;
        self.lexer.expect(';')?;
        self.emit(start, &format!("syntax = \"{}\";", syntax.name()));
        Ok(Some(syntax))
    }

    /// Scans up to and including the next `;`, `{` or `}`.
    fn statement(&mut self) -> Result<(), InvalidSchema> {
        let start = self.lexer.start;
        let Token::Name(keyword) = self.lexer.token else {
            return self.declaration(false);
        };
        self.lexer.advance()?;
        // Otherwise the keyword is the name of a type or of an enum value.
        let has_ranges = !matches!(self.lexer.token, Token::Name(_) | Token::Symbol('='));
        let lifted = match keyword {
            "import" if self.depth == 0 => return self.import(),
            "option" => Lifted::Settings(vec![parse_setting(&mut self.lexer)?]),
            "reserved" if has_ranges => Lifted::Reserved(self.reserved()?),
            "extensions" if has_ranges => Lifted::Extensions(self.extensions()?),
            _ => {
                self.emit(start, keyword);
                return self.declaration(keyword == "extend");
            }
        };
        self.lexer.expect(';')?;
        self.emit(start, &format!("option o = {};", self.lifted.len()));
        self.lifted.push(lifted);
        Ok(())
    }

    fn declaration(&mut self, is_extend: bool) -> Result<(), InvalidSchema> {
        loop {
            let (token, start) = (self.lexer.token, self.lexer.start);
            match token {
                Token::End => return Ok(()),
                Token::Text(_) => return Err(self.lexer.error("unexpected string")),
                Token::Symbol('[') => {
                    let settings = parse_setting_list(&mut self.lexer)?;
                    self.emit(start, &format!("[o = {}]", self.lifted.len()));
                    self.lifted.push(Lifted::Settings(settings));
                    continue;
                }
                Token::Symbol('{') if self.depth == NESTING_MAX => {
                    let reason = format!("blocks are nested more than {NESTING_MAX} levels deep");
                    return Err(self.lexer.error(&reason));
                }
                Token::Symbol('{') => {
                    self.depth += 1;
                    if is_extend {
                        // A unique suffix keeps blocks that extend the same message apart.
                        self.emit(start, &format!(".block{start}"));
                    }
                }
                Token::Symbol('}') => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            self.emit(start, self.lexer.spelling());
            self.lexer.advance()?;
            if matches!(token, Token::Symbol(';' | '{' | '}')) {
                return Ok(());
            }
        }
    }

    fn import(&mut self) -> Result<(), InvalidSchema> {
        let kind = match self.lexer.token {
            Token::Name("public") => ImportKind::Public,
            Token::Name("weak") => ImportKind::Weak,
            _ => ImportKind::Plain,
        };
        if kind != ImportKind::Plain {
            self.lexer.advance()?;
        }
        let path = String::from_utf8(self.lexer.string()?)
            .map_err(|_| self.lexer.error("the import path is not UTF-8"))?;
        self.imports.push(Import { kind, path });
        self.lexer.expect(';')
    }

    fn reserved(&mut self) -> Result<Vec<Reserved>, InvalidSchema> {
        let mut items = Vec::new();
        while items.is_empty() || self.lexer.accept(',')? {
            items.push(match self.lexer.token {
                Token::Text(_) => Reserved::Name(self.lexer.string()?),
                _ => Reserved::Range(self.range()?),
            });
        }
        Ok(items)
    }

    fn extensions(&mut self) -> Result<Extensions, InvalidSchema> {
        let mut ranges = Vec::new();
        while ranges.is_empty() || self.lexer.accept(',')? {
            ranges.push(self.range()?);
        }
        let start = self.lexer.start;
        let mut options = Options::default();
        if self.lexer.token == Token::Symbol('[') {
            options.settings = parse_setting_list(&mut self.lexer)?;
        }

        // A descriptor and the normalized text repeat the options for each range.
        let copied = (self.lexer.start - start).saturating_mul(ranges.len() - 1);
        self.copied_option_bytes = self.copied_option_bytes.saturating_add(copied);
        if self.copied_option_bytes > SCHEMA_BYTES_MAX {
            let reason = "too many extension ranges share these options";
            return Err(self.lexer.error_at(start, reason));
        }
        Ok(Extensions { ranges, options })
    }

    fn range(&mut self) -> Result<Range, InvalidSchema> {
        let start = self.integer()?;
        if self.lexer.token != Token::Name("to") {
            return Ok(Range { start, end: None });
        }
        self.lexer.advance()?;
        let end = Some(match self.lexer.token {
            Token::Name("max") => self.lexer.advance().map(|()| i32::MAX)?,
            _ => self.integer()?,
        });
        Ok(Range { start, end })
    }

    fn integer(&mut self) -> Result<i32, InvalidSchema> {
        let sign = if self.lexer.accept('-')? { -1 } else { 1 };
        let number = parse_integer(self.lexer.spelling())
            .and_then(|it| i32::try_from(sign * it).ok())
            .ok_or_else(|| self.lexer.expected("a 32-bit integer"))?;
        self.lexer.advance()?;
        Ok(number)
    }
}
