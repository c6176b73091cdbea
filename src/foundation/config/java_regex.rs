//! Translates `java.util.regex` patterns, which Kafka's principal mapping rules use, to
//! `fancy_regex` syntax.

use std::fmt::Write as _;
use std::str::Chars;

/// Java's POSIX classes, which are ASCII only.
const POSIX: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank",
    "Cntrl", "XDigit", "Space",
];
const HORIZONTAL_SPACE: &str =
    r" \t\x{a0}\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}";
const VERTICAL_SPACE: &str = r"\n-\r\x{85}\x{2028}\x{2029}";

/// A parsed escape sequence.
enum Escape {
    Literal(char),
    /// The text between `\Q` and `\E`.
    Quoted(String),
    Class(String),
    /// A boundary or a back reference.
    Other(String),
}

/// Translates a Java pattern to `fancy_regex` syntax. The error names any construct that has no
/// equivalent.
pub(super) fn translate(java: &str) -> Result<String, String> {
    let (mut out, mut rest) = (String::new(), java.chars());
    // `flags` holds the current flags, and `outer` holds the flags to restore when each open group
    // closes.
    let (mut flags, mut outer) = (Flags::default(), Vec::new());
    while let Some(next) = rest.next() {
        let mut atom = String::new();
        match next {
            '\\' => match escape(&mut rest)? {
                Escape::Literal(c) => flags.literal(c, &mut out),
                Escape::Quoted(text) => text.chars().for_each(|c| flags.literal(c, &mut out)),
                Escape::Class(text) => flags.atom(&text, &mut out),
                Escape::Other(text) if text == r"\k" => {
                    out.push_str(&format!(r"\k{}>", until(&mut rest, ">")))
                }
                Escape::Other(text) => out.push_str(&text),
            },
            '[' => {
                class(&mut rest, &mut atom, 0)?;
                flags.atom(&atom, &mut out);
            }
            '(' => {
                outer.push(flags);
                out.push('(');
                if flags.read_group_start(&mut rest, &mut out)? {
                    outer.pop();
                }
            }
            ')' => {
                flags = outer.pop().unwrap_or(flags);
                out.push(')');
            }
            _ if next.is_alphabetic() => flags.literal(next, &mut out),
            other => out.push(other),
        }
    }
    Ok(out)
}

/// The flags whose meaning differs in Java, where `(?i)` folds only ASCII letters unless `(?u)` is
/// also set.
#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    has_unicode_case: bool,
}

impl Flags {
    /// Translates the name or flags at the start of a group. Returns `true` for a flags-only group
    /// such as `(?i)`, which is then already closed.
    fn read_group_start(&mut self, rest: &mut Chars<'_>, out: &mut String) -> Result<bool, String> {
        if !skip(rest, "?") {
            return Ok(false);
        }
        let name = rest.as_str().strip_prefix('P').unwrap_or(rest.as_str());
        if name
            .strip_prefix('<')
            .is_some_and(|name| !name.starts_with(['=', '!']))
        {
            out.push_str(&format!("?{}>", until(rest, ">")));
            return Ok(false);
        }

        let letters: String = rest
            .clone()
            .take_while(|c| c.is_ascii_alphabetic() || *c == '-')
            .collect();
        skip(rest, &letters);
        let mut is_on = true;
        for letter in letters.chars() {
            match letter {
                '-' => is_on = false,
                'i' => self.ignores_case = is_on,
                'u' => self.has_unicode_case = is_on,
                'U' | 'd' | 'c' => return Err(format!("the flag `(?{letter})` is not supported")),
                _ => {}
            }
        }
        let kept = letters.replace('u', "");
        let kept = kept.trim_end_matches('-');
        let has_ended = !letters.is_empty() && skip(rest, ")");
        out.push_str(&match (has_ended, kept) {
            (true, "") => "?:)".to_owned(),
            (true, _) => format!("?{kept})"),
            (false, _) => format!("?{kept}"),
        });
        Ok(has_ended)
    }

    fn literal(self, c: char, out: &mut String) {
        let mut atom = String::new();
        literal(c, &mut atom);
        self.atom(&atom, out);
    }

    /// Writes a pattern that matches one character.
    fn atom(self, atom: &str, out: &mut String) {
        match self.ignores_case && !self.has_unicode_case {
            true => out.push_str(&format!(
                r"(?:(?=(?-i:[[:ascii:]])){atom}|(?-i:(?![[:ascii:]]){atom}))"
            )),
            false => out.push_str(atom),
        }
    }
}

fn literal(c: char, out: &mut String) {
    write!(out, "\\x{{{:x}}}", u32::from(c)).expect("writing to a String cannot fail");
}

/// Translates a character class. The opening bracket has already been consumed.
fn class(rest: &mut Chars<'_>, out: &mut String, depth: usize) -> Result<(), String> {
    const DEPTH_MAX: usize = 16;
    if depth > DEPTH_MAX {
        return Err("character classes are nested too deeply".to_owned());
    }
    out.push('[');
    if skip(rest, "^") {
        out.push('^');
    }

    // A hyphen forms a range only between two single characters. Anywhere else it is a literal, as
    // in `[\w-.]`.
    let (mut is_first, mut may_begin_range, mut is_in_range) = (true, false, false);
    loop {
        let item = match rest.next().ok_or("a character class `[` is not closed")? {
            ']' if !is_first => break,
            '-' if may_begin_range && !rest.as_str().starts_with([']', '[']) => {
                out.push('-');
                (may_begin_range, is_in_range) = (false, true);
                continue;
            }
            // Treat `[:alpha:]` as a POSIX class. Java would read it as a set of literal
            // characters, which is never what the user intends.
            '[' if is_posix_class(rest.as_str()) => {
                Escape::Class(format!("[{}]", until(rest, "]")))
            }
            '[' => class(rest, out, depth + 1).map(|()| Escape::Class(String::new()))?,
            '&' if skip(rest, "&") => Escape::Class("&&".to_owned()),
            '\\' => escape(rest)?,
            other => Escape::Literal(other),
        };
        may_begin_range = matches!(item, Escape::Literal(_) | Escape::Quoted(_)) && !is_in_range;
        (is_first, is_in_range) = (false, false);
        match item {
            Escape::Literal(c) => literal(c, out),
            Escape::Quoted(text) => text.chars().for_each(|c| literal(c, out)),
            Escape::Class(text) => out.push_str(&text),
            Escape::Other(text) => {
                return Err(format!("`{text}` is not allowed in a character class"));
            }
        }
    }
    out.push(']');
    Ok(())
}

fn is_posix_class(text: &str) -> bool {
    let name = text
        .strip_prefix(':')
        .and_then(|it| it.split_once(":]"))
        .map(|(name, _)| name.trim_start_matches('^'));
    name.is_some_and(|name| {
        name == "word" || POSIX.iter().any(|known| known.to_lowercase() == name)
    })
}

fn escape(rest: &mut Chars<'_>) -> Result<Escape, String> {
    let letter = rest.next().ok_or("the pattern ends with a backslash")?;
    let class = |members: &str| {
        Escape::Class(format!(
            "[{}{members}]",
            if letter.is_ascii_uppercase() { "^" } else { "" }
        ))
    };
    let unsupported = || format!("`\\{letter}` is not supported here");
    let code = |digits: String, radix| {
        u32::from_str_radix(&digits, radix)
            .ok()
            .and_then(char::from_u32)
            .map(Escape::Literal)
            .ok_or_else(unsupported)
    };
    Ok(match letter {
        'd' | 'D' => class("0-9"),
        'w' | 'W' => class("a-zA-Z_0-9"),
        's' | 'S' => class(r" \t-\r"),
        'h' | 'H' => class(HORIZONTAL_SPACE),
        'v' | 'V' => class(VERTICAL_SPACE),
        'p' | 'P' if skip(rest, "{") => class(&property(&until(rest, "}"))?),
        'p' | 'P' => class(&property(
            &rest.next().map(String::from).unwrap_or_default(),
        )?),
        'Q' => Escape::Quoted(until(rest, r"\E")),
        't' => Escape::Literal('\t'),
        'n' => Escape::Literal('\n'),
        'r' => Escape::Literal('\r'),
        'f' => Escape::Literal('\x0c'),
        'a' => Escape::Literal('\x07'),
        'e' => Escape::Literal('\x1b'),
        'x' if skip(rest, "{") => code(until(rest, "}"), 16)?,
        'x' => code(rest.take(2).collect(), 16)?,
        'u' => code(rest.take(4).collect(), 16)?,
        '0' => {
            let most = if rest.as_str().starts_with(['0', '1', '2', '3']) {
                3
            } else {
                2
            };
            let count = rest
                .clone()
                .take(most)
                .take_while(|c| c.is_digit(8))
                .count();
            code(rest.take(count).collect(), 8)?
        }
        'Z' => Escape::Other("$".to_owned()),
        'b' if rest.as_str().starts_with("{g") => {
            return Err(r"`\b{g}` is not supported".to_owned());
        }
        'A' | 'z' | 'b' | 'B' | 'k' | '1'..='9' => Escape::Other(format!("\\{letter}")),
        _ if letter.is_ascii_alphanumeric() => return Err(unsupported()),
        _ => Escape::Literal(letter),
    })
}

/// Returns the members of the class `\p{name}`.
fn property(name: &str) -> Result<String, String> {
    if POSIX.contains(&name) {
        return Ok(format!("[:{}:]", name.to_lowercase()));
    }
    let unicode = format!("\\p{{{}}}", name.strip_prefix("Is").unwrap_or(name));
    let is_known = !name.starts_with("In") && regex::Regex::new(&unicode).is_ok();
    if is_known {
        Ok(unicode)
    } else {
        Err(format!("the class `\\p{{{name}}}` is not supported"))
    }
}

fn skip(rest: &mut Chars<'_>, prefix: &str) -> bool {
    rest.as_str()
        .strip_prefix(prefix)
        .map(|after| *rest = after.chars())
        .is_some()
}

/// Consumes input through the next `end`, or to the end of the pattern, and returns the text before
/// `end`.
fn until(rest: &mut Chars<'_>, end: &str) -> String {
    let (text, after) = rest.as_str().split_once(end).unwrap_or((rest.as_str(), ""));
    *rest = after.chars();
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translated_patterns_follow_java_regex_semantics() {
        for (java, matching, other) in [
            (r"[\w-.]+", "a-b.c_1", "ä"),
            (r"[a-c-e]", "-", "d"),
            (r"[+--]", ",", "a"),
            (r"[]a]+", "]a", "b"),
            (r"[a-z&&[^b]]", "a", "b"),
            (r"(?P<user>[[:alpha:]])", "b", ":"),
            (r"[^\W\d]", "a", "1"),
            (r"\p{Alnum}\P{Digit}\p{IsLatin}\pL", "1xäß", "äxäß"),
            (r"\Qa.b\E+\<", "a.bb<", "axb<"),
            (r"(?!admin)(?<n>\w++)=\k<n>", "ann=ann", "admin=admin"),
            (r"(?i)cn=\x41\u0042\0103\h", "CN=abc ", "CN=abd "),
            (r"(?i)kafkaü", "KAFKAü", "\u{212a}afkaü"),
            (r"(?i:[a-zü]+)b", "Aüb", "AÜb"),
            (r"(?:(?iu)ü)ü", "Üü", "ÜÜ"),
        ] {
            let regex =
                fancy_regex::Regex::new(&format!("^(?:{})$", translate(java).unwrap())).unwrap();
            assert_eq!(
                [matching, other].map(|it| regex.is_match(it).unwrap()),
                [true, false],
                "{java}"
            );
        }
    }

    #[test]
    fn an_error_names_the_unsupported_construct() {
        for construct in [r"\p{javaLowerCase}", r"\p{InGreek}", r"\X", "(?U)"] {
            assert!(
                translate(&format!("a{construct}b"))
                    .unwrap_err()
                    .contains(construct),
                "{construct}"
            );
        }
    }
}
