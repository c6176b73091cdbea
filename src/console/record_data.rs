//! Renders record data as JSON, text or hex. The data is always escaped and never interpreted as
//! HTML.

use std::fmt::Write;

use maud::{Markup, html};
use ottla_schema::framing::SchemaRef;

use crate::decoding::Decoding;
use crate::show::count;

pub(super) const VIEWS: [&str; 4] = ["auto", "json", "text", "hex"];
/// The maximum JSON indentation depth. Without a limit, the output could grow quadratically with
/// the input.
const DEPTH_MAX: usize = 16;

/// A record key or value, possibly truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecordData {
    front: Vec<u8>,
    pub(super) len: usize,
    decoding: Option<Box<Decoding<Self>>>,
}

impl RecordData {
    /// Copies at most `max` bytes, so that the enclosing batch can be freed.
    pub(super) fn new(bytes: &[u8], max: usize) -> Self {
        Self {
            front: bytes[..bytes.len().min(max)].to_vec(),
            len: bytes.len(),
            decoding: None,
        }
    }

    /// Adds the outcome of decoding the bytes, with at most `max` bytes of its JSON.
    pub(super) fn with_decoding(self, decoding: Option<Decoding<String>>, max: usize) -> Self {
        let truncated = |it: Decoding<String>| Decoding {
            schema: it.schema,
            json: it.json.map(|json| Self::new(json.as_bytes(), max)),
        };
        Self {
            decoding: decoding.map(truncated).map(Box::new),
            ..self
        }
    }

    /// Returns the schema id that the bytes name, if they were decoded.
    pub(super) fn schema_id(&self) -> Option<i32> {
        match self.decoding.as_ref()?.schema {
            SchemaRef::Id(id) => Some(id),
            SchemaRef::Guid(_) => None,
        }
    }

    pub(super) fn into_front(self) -> Vec<u8> {
        self.front
    }

    fn is_cut(&self) -> bool {
        self.front.len() < self.len
    }

    /// Returns the bytes as text if they are printable UTF-8. A character that was split by
    /// truncation is dropped.
    fn text(&self) -> Option<&str> {
        let text = match std::str::from_utf8(&self.front) {
            Err(error) if error.error_len().is_none() && self.is_cut() => {
                self.front.utf8_chunks().next()?.valid()
            }
            text => text.ok()?,
        };
        text.chars()
            .all(|it| !it.is_control() || "\t\n\r".contains(it))
            .then_some(text)
    }

    /// Formats the bytes for the requested view. Returns the text and the view that was actually
    /// used.
    fn in_view(&self, view: &str) -> (String, &'static str) {
        let is_json = |text: &&str| {
            !self.is_cut() && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
        };
        match (view, self.text()) {
            ("json", text) if let Some(json) = text.filter(is_json) => (indented(json), "json"),
            ("text", _) => (
                String::from_utf8_lossy(&self.front)
                    .chars()
                    .map(visible)
                    .collect(),
                "text",
            ),
            ("hex", _) | (_, None) => (hex(&self.front), "hex"),
            (_, Some(text)) => (text.to_owned(), "text"),
        }
    }
}

/// Returns whether a view shows the stored bytes even if they have a schema.
pub(super) fn is_raw(view: &str) -> bool {
    matches!(view, "text" | "hex")
}

/// Renders a key or value. Null and empty are shown differently.
pub(super) fn show(stored: Option<&RecordData>, view: &str) -> Markup {
    let Some(stored) = stored else {
        return html! { span.tag { "null" } };
    };
    let Some(decoding) = stored.decoding.as_ref().filter(|_| !is_raw(view)) else {
        return show_bytes(stored, view);
    };
    html! {
        @match &decoding.json {
            Ok(json) => {
                span.tag { "decoded" }
                // A JSON string may hold control characters, for which `auto` would choose hex.
                (show_bytes(json, if json.text().is_some() { view } else { "text" }))
            }
            Err(why) => { (show_bytes(stored, view)) div.undecoded { "Not decoded: " (why) } }
        }
    }
}

fn show_bytes(stored: &RecordData, view: &str) -> Markup {
    let (text, shown_as) = stored.in_view(view);
    html! {
        @if stored.len == 0 { span.tag { "empty" } } @else {
            @if shown_as == "hex" { span.tag { "hex" } }
            div.data { (text) }
            @if stored.is_cut() { span.tag { "the first " (count(stored.front.len())) " of " (count(stored.len)) " bytes" } }
        }
    }
}

/// Replaces an ASCII control character, other than tab and newline, with its Unicode control
/// picture.
fn visible(character: char) -> char {
    match character {
        '\t' | '\n' => character,
        '\0'..='\x1f' => char::from_u32(0x2400 + u32::from(character)).unwrap_or(character),
        _ => character,
    }
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (at, byte) in bytes.iter().enumerate() {
        let gap = if at == 0 {
            ""
        } else if at % 16 == 0 {
            "\n"
        } else {
            " "
        };
        let _ = write!(text, "{gap}{byte:02x}");
    }
    text
}

/// Indents valid JSON, changing only whitespace. Parsing and reserializing would sort keys and
/// round numbers.
fn indented(json: &str) -> String {
    let (mut out, mut depth, mut in_string, mut is_escaped) =
        (String::new(), 0_usize, false, false);
    let line =
        |out: &mut String, depth: usize| out.extend(["\n", &"  ".repeat(depth.min(DEPTH_MAX))]);
    let mut has_opened = false;
    for character in json.chars() {
        if in_string {
            (in_string, is_escaped) = (
                is_escaped || character != '"',
                !is_escaped && character == '\\',
            );
            out.push(character);
            continue;
        }
        if character.is_ascii_whitespace() {
            continue;
        }

        let closes = matches!(character, '}' | ']');
        depth -= usize::from(closes);
        if std::mem::take(&mut has_opened) != closes {
            line(&mut out, depth);
        }
        out.push(character);
        match character {
            '"' => in_string = true,
            '{' | '[' => (depth, has_opened) = (depth + 1, true),
            ',' => line(&mut out, depth),
            ':' => out.push(' '),
            _ => {}
        }
    }
    out
}

/// Parses bytes in the format produced by [`hex`].
pub(super) fn from_hex(text: &str) -> Result<Vec<u8>, String> {
    let digit = |it: char| {
        it.to_digit(16)
            .and_then(|it| u8::try_from(it).ok())
            .ok_or(format!("{it:?} is not a hex digit"))
    };
    let digits: Vec<u8> = text
        .chars()
        .filter(|it| !it.is_whitespace())
        .map(digit)
        .collect::<Result<_, _>>()?;
    match digits.as_chunks() {
        (pairs, []) => Ok(pairs.iter().map(|[high, low]| high << 4 | low).collect()),
        _ => Err("expected two hex digits per byte".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(bytes: &[u8], max: usize, view: &str) -> String {
        RecordData::new(bytes, max).in_view(view).0
    }

    #[test]
    fn pretty_printed_json_preserves_key_order_numbers_and_strings() {
        let json = br#" {"z":12345678901234567890123, "a":[ ],"s":["{,\"\\",1.10]} "#;
        let wanted = "{\n  \"z\": 12345678901234567890123,\n  \"a\": [],\n  \"s\": [\n    \
                      \"{,\\\"\\\\\",\n    1.10\n  ]\n}";
        assert_eq!(shown(json, 100, "json"), wanted);
        assert_eq!(shown(b"]{ no", 100, "json"), "]{ no");
        let deep = "[".repeat(5000) + &"]".repeat(5000);
        assert!(shown(deep.as_bytes(), 10_000, "json").len() < 40 * deep.len());
    }

    #[test]
    fn binary_data_is_shown_as_hex_but_text_truncated_mid_character_is_not() {
        assert_eq!(shown("aé".as_bytes(), 2, "auto"), "a");
        assert_eq!(shown(b"a\xc3", 9, "auto"), "61 c3");
        assert_eq!(shown(b"a\0\xff", 9, "text"), "a\u{2400}\u{fffd}");
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(from_hex(&shown(&all, 256, "auto")), Ok(all));
        assert!(from_hex("abc").is_err() && from_hex("0x").is_err());
    }

    #[test]
    fn decoded_json_replaces_the_bytes_except_in_the_raw_views() {
        let shown = |json: Result<&str, &str>, view| {
            let decoding = Decoding {
                schema: SchemaRef::Id(1),
                json: json.map(str::to_owned).map_err(str::to_owned),
            };
            let data = RecordData::new(b"\0\0\0\0\x01", 99).with_decoding(Some(decoding), 99);
            show(Some(&data), view).into_string()
        };
        assert!(shown(Ok("[\"<b>\"]"), "auto").ends_with(">[&quot;&lt;b&gt;&quot;]</div>"));
        assert!(shown(Ok("[1]"), "hex").ends_with(">00 00 00 00 01</div>"));
        let failed = shown(Err("field <b>"), "json");
        assert!(failed.contains("00 01") && failed.contains("Not decoded: field &lt;b&gt;"));
    }

    #[test]
    fn html_in_record_data_is_escaped() {
        let markup = show(Some(&RecordData::new(b"<script>\"&", 99)), "auto").into_string();
        assert_eq!(
            markup,
            "<div class=\"data\">&lt;script&gt;&quot;&amp;</div>"
        );
    }
}
