//! Renders a record's key, value or header as JSON, text or hex. The data is always escaped and
//! never interpreted as HTML.

use maud::{Markup, PreEscaped, html};
use ottla_admin_client::json_tokens::{is_json, is_json_prefix};
use ottla_schema::framing::SchemaRef;

use crate::binary;
use crate::decoding::Decoding;
use crate::json::render;
use crate::show::count;

pub(super) const VIEWS: [&str; 5] = ["auto", "json", "exact", "text", "hex"];
/// The maximum length of a one-line preview, in bytes of text and in bytes shown as hex.
const PREVIEW_TEXT_MAX: usize = 240;
const PREVIEW_HEX_MAX: usize = 48;

/// A record key or value, possibly truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecordData {
    front: Vec<u8>,
    pub(super) len: usize,
    decoding: Option<Box<Decoding<Self>>>,
}

/// Record data in the format in which it is shown.
#[derive(Debug, PartialEq, Eq)]
enum Content<'a> {
    Json(&'a str),
    Text(String),
    Binary(&'a [u8]),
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
            warnings: it.warnings,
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

    /// Returns whether a view shows only the start of the data.
    pub(super) fn is_cut_in(&self, view: &str) -> bool {
        self.decoded(view).unwrap_or(self).is_cut()
    }

    fn is_cut(&self) -> bool {
        self.front.len() < self.len
    }

    fn decoding(&self, view: &str) -> Option<&Result<Self, String>> {
        Some(&self.decoding.as_ref().filter(|_| !is_raw(view))?.json)
    }

    fn decoded(&self, view: &str) -> Option<&Self> {
        self.decoding(view)?.as_ref().ok()
    }

    /// Returns the bytes as text if they are UTF-8. A character that was split by truncation is
    /// dropped.
    fn text(&self) -> Option<&str> {
        match std::str::from_utf8(&self.front) {
            Err(error) if error.error_len().is_none() && self.is_cut() => {
                Some(self.front.utf8_chunks().next()?.valid())
            }
            text => text.ok(),
        }
    }

    fn content(&self, view: &str) -> Content<'_> {
        let is_json = if self.is_cut() {
            is_json_prefix
        } else {
            is_json
        };
        let is_printable = |it: char| !it.is_control() || "\t\n\r".contains(it);
        match (view, self.text()) {
            ("text", _) => {
                let text = String::from_utf8_lossy(&self.front);
                Content::Text(text.chars().map(visible).collect())
            }
            ("hex", _) => Content::Binary(&self.front),
            (_, Some(text)) if is_json(text) => Content::Json(text),
            (_, Some(text)) if text.chars().all(is_printable) => Content::Text(text.to_owned()),
            _ => Content::Binary(&self.front),
        }
    }
}

/// Returns whether a view shows the stored bytes even if they have a schema.
pub(super) fn is_raw(view: &str) -> bool {
    matches!(view, "text" | "hex")
}

/// Renders the start of a key, value or header on one line. Null and empty are shown differently.
pub(super) fn preview(stored: Option<&RecordData>, view: &str) -> Markup {
    let Some(stored) = stored.filter(|it| it.len > 0) else {
        return absent(stored);
    };
    let shown = stored.decoded(view).unwrap_or(stored);
    // Many 64-bit integers, such as timestamps, start like a schema id.
    let is_undecoded = stored.len != 8 && stored.decoding(view).is_some_and(Result::is_err);
    let text_end = |text: &str| text.floor_char_boundary(PREVIEW_TEXT_MAX);
    let ellipsis = |end: usize| if end < shown.len { "…" } else { "" };
    html! {
        @if is_undecoded { span.tag.undecoded { "not decoded" } " " }
        @match shown.content(view) {
            Content::Json(json) => bdi.json { (render::line(&json[..text_end(json)])) (ellipsis(text_end(json))) },
            Content::Text(text) => bdi { (&text[..text_end(&text)]) (ellipsis(text_end(&text))) },
            Content::Binary(bytes) => {
                // Kafka's serializers write integers and longs, which are common as keys.
                @let is_integer = view != "hex" && matches!(shown.len, 4 | 8);
                @if let Some((name, number)) = binary::readings(bytes).first().filter(|_| is_integer) {
                    span.tag title=(binary::hex(bytes)) { (name) } " " span.jn { (number) }
                } @else {
                    @let end = bytes.len().min(PREVIEW_HEX_MAX);
                    span.tag { "hex" } " " (binary::hex(&bytes[..end])) (ellipsis(end))
                }
            }
        }
    }
}

/// Renders a key or value with a heading, its size, a copy button and the caller's `links`.
pub(super) fn section(
    name: &str,
    stored: Option<&RecordData>,
    view: &str,
    links: &Markup,
) -> Markup {
    let Some(stored) = stored.filter(|it| it.len > 0) else {
        return html! { section.part { div.part-head { h2 { (name) } (absent(stored)) (links) } } };
    };
    let decoded = stored.decoded(view);
    let shown = decoded.unwrap_or(stored);
    html! {
        section.part {
            div.part-head {
                h2 { (name) }
                span.quiet { (count(stored.len)) @if stored.len == 1 { " byte" } @else { " bytes" } }
                @if decoded.is_some() { span.tag { "decoded" } }
                (links)
                // A part of a value is not offered, because it would pass for the whole value.
                @if !shown.is_cut() { button.copy type="button" aria-label=(format!("Copy {}", name.to_lowercase())) { "Copy" } }
            }
            @match shown.content(view) {
                Content::Json(json) => div.content.json.tree data-copied { (render::tree(json)) },
                Content::Text(text) => div.content.text data-copied { (exact(&text)) },
                Content::Binary(bytes) => div.content { (binary::dump(bytes)) (readings(shown)) },
            }
            @if shown.is_cut() { p.quiet { "Showing the first " (count(shown.front.len())) " of " (count(shown.len)) " bytes." } }
            @if let Some(Err(why)) = stored.decoding(view) { p.undecoded { "Not decoded: " bdi { (why) } } }
            @for warning in decoded.and(stored.decoding.as_ref()).into_iter().flat_map(|it| &it.warnings) { p.warning { bdi { (warning) } } }
        }
    }
}

/// Renders a header's name or value in full, without folding.
pub(super) fn inline(stored: Option<&RecordData>, view: &str) -> Markup {
    let Some(stored) = stored.filter(|it| it.len > 0) else {
        return absent(stored);
    };
    html! {
        @match stored.content(view) {
            Content::Json(json) => bdi.text { (json) },
            Content::Text(text) => bdi.text { (text) },
            Content::Binary(bytes) => { span.tag { "hex" } " " (binary::hex(bytes)) (readings(stored)) }
        }
        @if stored.is_cut() { "… " span.tag { (count(stored.len)) " bytes" } }
    }
}

fn absent(stored: Option<&RecordData>) -> Markup {
    html! { span.tag { @if stored.is_none() { "null" } @else { "empty" } } }
}

fn readings(data: &RecordData) -> Markup {
    let all = binary::readings(&data.front);
    html! {
        @if !all.is_empty() && !data.is_cut() {
            ul.readings { @for (name, value) in all { li { span.quiet { (name) } " " span.jn { (value) } } } }
        }
    }
}

/// Escapes text so that copying it from the page yields the same characters.
fn exact(text: &str) -> Markup {
    let mut html = String::new();
    render::push_text(&mut html, text);
    PreEscaped(html)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(data: &RecordData, view: &str) -> String {
        section("Value", Some(data), view, &html! {}).into_string()
    }

    #[test]
    fn the_format_is_detected_even_in_truncated_data() {
        let text = |it: &str| Content::Text(it.to_owned());
        for (bytes, max, view, wanted) in [
            ("aé".as_bytes(), 2, "auto", text("a")),
            (b"a\xc3", 9, "auto", Content::Binary(b"a\xc3")),
            (b"a\0", 9, "auto", Content::Binary(b"a\0")),
            (b"a\0\xff", 9, "text", text("a\u{2400}\u{fffd}")),
            (b"]{ no", 9, "json", text("]{ no")),
            (b"[1,2", 9, "auto", text("[1,2")),
            (b"[1,2,3]", 4, "auto", Content::Json("[1,2")),
        ] {
            assert_eq!(RecordData::new(bytes, max).content(view), wanted);
        }
    }

    #[test]
    fn only_complete_data_can_be_copied() {
        assert!(expanded(&RecordData::new(b"abc", 3), "auto").contains("Copy value"));
        let cut = expanded(&RecordData::new(b"abc", 2), "auto");
        assert!(!cut.contains("Copy") && cut.contains("the first 2 of 3 bytes"));
    }

    #[test]
    fn decoded_json_replaces_the_bytes_except_in_the_raw_views() {
        let shown = |json: Result<&str, &str>, view| {
            let decoding = Decoding {
                warnings: Vec::new(),
                schema: SchemaRef::Id(1),
                json: json.map(str::to_owned).map_err(str::to_owned),
            };
            let data = RecordData::new(b"\0\0\0\0\x01", 99).with_decoding(Some(decoding), 99);
            expanded(&data, view)
        };
        assert!(shown(Ok("[\"<b>\"]"), "auto").contains(">&quot;&lt;b&gt;&quot;<"));
        assert!(shown(Ok("[1]"), "hex").contains(">00 00 00 00 01<"));
        let failed = shown(Err("field <b>"), "json");
        assert!(failed.contains("00 01") && failed.contains("field &lt;b&gt;"));
    }

    #[test]
    fn html_in_record_data_is_escaped_in_every_view() {
        for bytes in [&b"<script>\"&"[..], b"{\"<script>\":1}", b"\xff<script>"] {
            let data = RecordData::new(bytes, 99);
            for view in VIEWS {
                let (short, plain) = (preview(Some(&data), view), inline(Some(&data), view));
                let all = expanded(&data, view) + &short.0 + &plain.0;
                assert!(all.contains("&lt;script&gt;") && !all.contains("<script"));
            }
        }
    }
}
