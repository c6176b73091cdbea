//! Parses options and their values, which are in Protobuf's text format.

use std::collections::BTreeMap;

use super::lexer::{Lexer, Token};
use super::limits::OPTION_DEPTH_MAX;
use super::tree::{Setting, Value};
use crate::common::InvalidSchema;

/// Parses `name = value`.
pub(super) fn parse_setting(lexer: &mut Lexer<'_>) -> Result<Setting, InvalidSchema> {
    let mut name = Vec::new();
    loop {
        if lexer.accept('(')? {
            name.push(format!("({})", lexer.name()?));
            lexer.expect(')')?;
        } else {
            let parts = lexer.name()?.trim_start_matches('.').split('.');
            name.extend(parts.map(str::to_owned));
        }
        check_depth(lexer, name.len() - 1)?;

        let is_continued = matches!(lexer.token, Token::Name(next) if next.starts_with('.'));
        if !is_continued && !lexer.accept('.')? {
            break;
        }
    }
    lexer.expect('=')?;
    let value = parse_value(lexer, name.len() - 1)?;
    Ok(Setting { name, value })
}

/// Parses `[name = value, ...]`.
pub(super) fn parse_setting_list(lexer: &mut Lexer<'_>) -> Result<Vec<Setting>, InvalidSchema> {
    lexer.expect('[')?;
    let mut settings = vec![parse_setting(lexer)?];
    while lexer.accept(',')? {
        settings.push(parse_setting(lexer)?);
    }
    lexer.expect(']')?;
    Ok(settings)
}

fn check_depth(lexer: &Lexer<'_>, depth: usize) -> Result<(), InvalidSchema> {
    if depth > OPTION_DEPTH_MAX {
        let reason = format!("an option is nested more than {OPTION_DEPTH_MAX} levels deep");
        return Err(lexer.error(&reason));
    }
    Ok(())
}

fn parse_value(lexer: &mut Lexer<'_>, depth: usize) -> Result<Value, InvalidSchema> {
    if !lexer.accept('[')? {
        return parse_single_value(lexer, depth);
    }
    let mut items = Vec::new();
    while !lexer.accept(']')? {
        items.push(parse_single_value(lexer, depth)?);
        if lexer.token != Token::Symbol(']') {
            lexer.expect(',')?;
        }
    }
    Ok(Value::List(items))
}

fn parse_single_value(lexer: &mut Lexer<'_>, depth: usize) -> Result<Value, InvalidSchema> {
    match lexer.token {
        Token::Symbol('{') => return parse_message(lexer, '}', depth + 1),
        Token::Symbol('<') => return parse_message(lexer, '>', depth + 1),
        Token::Text(_) => return lexer.string().map(Value::Text),
        _ => {}
    }
    let sign = if lexer.accept('-')? { "-" } else { "" };
    let (Token::Name(word) | Token::Number(word)) = lexer.token else {
        return Err(lexer.expected("a value"));
    };
    lexer.advance()?;
    Ok(Value::Word(format!("{sign}{word}")))
}

/// Parses a message. The values of a repeated key become one list, as in Confluent's text.
fn parse_message(lexer: &mut Lexer<'_>, close: char, depth: usize) -> Result<Value, InvalidSchema> {
    check_depth(lexer, depth)?;
    lexer.advance()?;
    let mut members: Vec<(String, Value)> = Vec::new();
    let mut positions = BTreeMap::new();
    while !lexer.accept(close)? {
        let key = parse_key(lexer)?;
        if !matches!(lexer.token, Token::Symbol('{' | '<' | '[')) {
            lexer.expect(':')?;
        }
        let value = parse_value(lexer, depth)?;
        if !lexer.accept(',')? {
            lexer.accept(';')?;
        }

        let position = *positions.entry(key.clone()).or_insert(members.len());
        match members.get_mut(position) {
            None => members.push((key, value)),
            Some((_, earlier)) => {
                let mut items = into_items(std::mem::replace(earlier, Value::List(Vec::new())));
                items.extend(into_items(value));
                *earlier = Value::List(items);
            }
        }
    }
    Ok(Value::Message(members))
}

fn parse_key(lexer: &mut Lexer<'_>) -> Result<String, InvalidSchema> {
    if !lexer.accept('[')? {
        return lexer.name().map(str::to_owned);
    }
    let mut name = lexer.name()?.to_owned();
    if lexer.accept('/')? {
        name = format!("{name}/{}", lexer.name()?);
    }
    lexer.expect(']')?;
    Ok(format!("[{name}]"))
}

fn into_items(value: Value) -> Vec<Value> {
    match value {
        Value::List(items) => items,
        single => vec![single],
    }
}
