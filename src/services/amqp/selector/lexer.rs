//! Splits a selector into tokens.

use super::expression::Operand;

const KEYWORDS: [&str; 9] = [
    "NOT", "AND", "OR", "BETWEEN", "LIKE", "IN", "IS", "ESCAPE", "NULL",
];
/// The longer ones come first.
const SYMBOLS: [&str; 13] = [
    "<>", "<=", ">=", "=", "<", ">", "(", ")", ",", "+", "-", "*", "/",
];

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// A keyword or an operator.
    Symbol(&'static str),
    Name(String),
    Literal(Operand<'static>),
}

fn is_name_part(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '_' | '$')
}

/// Returns each token with its text.
pub(super) fn tokens(text: &str) -> Result<Vec<(Token, &str)>, String> {
    let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
    while let Some(first) = rest.chars().next() {
        let is_number = rest
            .strip_prefix('.')
            .unwrap_or(rest)
            .starts_with(|it: char| it.is_ascii_digit());
        let (token, length) = if matches!(first, '\'' | '"') {
            quoted(rest, first)?
        } else if is_number {
            number(rest)?
        } else if is_name_part(first) {
            let word = &rest[..rest.find(|it| !is_name_part(it)).unwrap_or(rest.len())];
            let token = match KEYWORDS.iter().find(|it| word.eq_ignore_ascii_case(it)) {
                Some(keyword) => Token::Symbol(keyword),
                None if word.eq_ignore_ascii_case("TRUE") => Token::Literal(Operand::Bool(true)),
                None if word.eq_ignore_ascii_case("FALSE") => Token::Literal(Operand::Bool(false)),
                None => Token::Name(word.to_owned()),
            };
            (token, word.len())
        } else if let Some(symbol) = SYMBOLS.iter().find(|it| rest.starts_with(**it)) {
            (Token::Symbol(symbol), symbol.len())
        } else if rest.starts_with("!=") {
            return Err("write <> instead of !=".to_owned());
        } else {
            return Err(format!("{first:?} is not allowed outside quotes"));
        };
        tokens.push((token, &rest[..length]));
        rest = rest[length..].trim_start();
    }
    Ok(tokens)
}

/// Reads a string, or a name in double quotes. A doubled quote stands for itself.
fn quoted(text: &str, quote: char) -> Result<(Token, usize), String> {
    let (mut contents, mut letters) = (String::new(), text.char_indices().skip(1).peekable());
    while let Some((at, letter)) = letters.next() {
        if letter == quote && letters.next_if(|it| it.1 == quote).is_none() {
            let token = match quote {
                '"' => Token::Name(contents),
                _ => Token::Literal(Operand::Text(contents.into())),
            };
            return Ok((token, at + 1));
        }
        contents.push(letter);
    }
    Err(format!("a closing {quote} is missing"))
}

/// Reads a literal in Java's syntax.
fn number(text: &str) -> Result<(Token, usize), String> {
    let is_hex = text.starts_with("0x") || text.starts_with("0X");
    let ends = |(at, letter): &(usize, char)| {
        let is_exponent_sign =
            matches!(letter, '+' | '-') && !is_hex && text[..*at].ends_with(['e', 'E']);
        !(letter.is_ascii_alphanumeric() || *letter == '.' || is_exponent_sign)
    };
    let word = &text[..text.char_indices().find(ends).map_or(text.len(), |it| it.0)];
    let digits = word.strip_suffix(['l', 'L']).unwrap_or(word);
    let value = if is_hex {
        i64::from_str_radix(&digits[2..], 16)
            .ok()
            .map(Operand::Long)
    } else if digits.bytes().all(|it| it.is_ascii_digit()) {
        let radix = if digits.starts_with('0') { 8 } else { 10 };
        match u64::from_str_radix(digits, radix) {
            // Only the smallest long has this magnitude.
            Ok(number) if number == i64::MIN.unsigned_abs() => Some(Operand::Double(number as f64)),
            number => number
                .ok()
                .and_then(|it| it.try_into().ok())
                .map(Operand::Long),
        }
    } else if let Some(float) = word.strip_suffix(['f', 'F']) {
        float
            .parse::<f32>()
            .ok()
            .map(|it| Operand::Double(it.into()))
    } else {
        word.strip_suffix(['d', 'D'])
            .unwrap_or(word)
            .parse()
            .ok()
            .map(Operand::Double)
    };
    let value = value.ok_or_else(|| format!("{word} is not a valid number"))?;
    Ok((Token::Literal(value), word.len()))
}
