//! Renders JSON in color, on one line or as a tree that folds.
//!
//! The text of the markup is exactly the input, including its whitespace. Line breaks and
//! indentation come from the elements, so copying the element's text copies the record.

use std::fmt::Write;

use maud::{Escaper, Markup, PreEscaped};
use ottla_admin_client::json_tokens::{Kind, Token, Tokens};

use crate::show::counted;

/// Objects and arrays that are nested more deeply stay on one line.
const DEPTH_MAX: usize = 16;
/// The maximum number of tokens that get elements. The rest is plain text.
const TOKENS_MAX: usize = 20_000;
/// A nested object or array with more entries starts folded.
const UNFOLDED_ENTRIES_MAX: usize = 50;

/// Renders JSON, which may be truncated, on one line.
pub(crate) fn line(json: &str) -> Markup {
    let mut html = String::new();
    Tokens(json).for_each(|token| push_token(&mut html, token));
    PreEscaped(html)
}

/// Renders JSON, which may be truncated, with one entry per line.
pub(crate) fn tree(json: &str) -> Markup {
    let mut rest = Tokens(json);
    let tokens: Vec<Token> = rest.by_ref().take(TOKENS_MAX).collect();
    let mut tree = Tree::default();
    for (token, entries) in tokens.iter().zip(count_entries(&tokens)) {
        tree.push(*token, entries);
    }

    if !rest.0.is_empty() {
        push_span(&mut tree.line, "rest", rest.0);
    }
    tree.end_line();
    PreEscaped(tree.html + &"</div></details>".repeat(tree.depth))
}

/// Returns, for each token, the number of entries of the object or array that it opens.
fn count_entries(tokens: &[Token]) -> Vec<usize> {
    let (mut entries, mut open) = (vec![0; tokens.len()], Vec::<usize>::new());
    for (at, token) in tokens.iter().enumerate() {
        let is_value = !matches!(
            token.kind,
            Kind::Space | Kind::Comma | Kind::Key | Kind::Close
        );
        if is_value && let Some(parent) = open.last() {
            entries[*parent] += 1;
        }
        if token.kind == Kind::Open {
            open.push(at);
        } else if token.kind == Kind::Close {
            open.pop();
        }
    }
    entries
}

#[derive(Default)]
struct Tree {
    html: String,
    /// The markup of the current line.
    line: String,
    /// The number of open `details` elements.
    depth: usize,
    /// The number of open objects and arrays that stay on the current line.
    inline_depth: usize,
}

impl Tree {
    fn push(&mut self, token: Token, entries: usize) {
        let is_inline = self.inline_depth > 0;
        if token.kind == Kind::Close && !is_inline && self.depth > 0 {
            self.end_line();
            self.html.push_str("</div></details>");
            self.depth -= 1;
        }

        push_token(&mut self.line, token);
        match token.kind {
            Kind::Open if is_inline || entries == 0 || self.depth == DEPTH_MAX => {
                self.inline_depth += 1;
            }
            Kind::Open => self.start_fold(token.text == "{", entries),
            Kind::Close if is_inline => self.inline_depth -= 1,
            Kind::Comma if !is_inline => self.end_line(),
            _ => {}
        }
    }

    /// Makes the current line the summary of a fold.
    fn start_fold(&mut self, is_object: bool, entries: usize) {
        let is_open = self.depth == 0 || entries <= UNFOLDED_ENTRIES_MAX;
        let open = if is_open { " open" } else { "" };
        let (noun, close) = if is_object {
            ("field", '}')
        } else {
            ("item", ']')
        };
        let _ = write!(
            self.html,
            r#"<details{open}><summary data-folded="{} {close}">{}</summary><div>"#,
            counted(entries, noun),
            self.line
        );
        self.line.clear();
        self.depth += 1;
    }

    fn end_line(&mut self) {
        if !self.line.is_empty() {
            let _ = write!(self.html, "<div>{}</div>", self.line);
            self.line.clear();
        }
    }
}

fn push_token(html: &mut String, token: Token) {
    match token.kind {
        Kind::Key => push_span(html, "jk", token.text),
        Kind::String => push_span(html, "js", token.text),
        Kind::Number => push_span(html, "jn", token.text),
        Kind::Literal => push_span(html, "jl", token.text),
        Kind::Space | Kind::Open | Kind::Close | Kind::Comma => push_text(html, token.text),
    }
}

fn push_span(html: &mut String, class: &'static str, text: &str) {
    let _ = write!(html, r#"<span class="{class}">"#);
    push_text(html, text);
    html.push_str("</span>");
}

/// Appends escaped text. A carriage return is escaped too, because an HTML parser would turn it
/// into a line feed.
pub(crate) fn push_text(html: &mut String, text: &str) {
    for (at, part) in text.split('\r').enumerate() {
        if at > 0 {
            html.push_str("&#13;");
        }
        let _ = Escaper::new(html).write_str(part);
    }
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    /// Returns what a browser reports as the markup's text.
    fn text_of(html: &str) -> String {
        let tags = Regex::new("<[^>]*>").unwrap();
        let entities = [
            ("&#13;", "\r"),
            ("&quot;", "\""),
            ("&lt;", "<"),
            ("&gt;", ">"),
            ("&amp;", "&"),
        ];
        let text = tags.replace_all(html, "").into_owned();
        entities
            .iter()
            .fold(text, |text, (entity, plain)| text.replace(entity, plain))
    }

    fn assert_exact_and_balanced(json: &str) -> String {
        let html = tree(json).into_string();
        assert_eq!(text_of(&html), json);
        for tag in ["details", "summary", "div", "span"] {
            let count = |pattern: String| html.matches(&pattern).count();
            assert_eq!(count(format!("<{tag}")), count(format!("</{tag}>")));
        }
        html
    }

    #[test]
    fn numbers_duplicate_keys_order_and_whitespace_are_kept_wherever_the_text_is_cut() {
        let json = " {\"z\":12345678901234567890123,\r\n \"a\" : [ ],\"z\":[\"{,\\\"\\\\\",1.10,-0,1E400]} ";
        for end in 0..=json.len() {
            assert_exact_and_balanced(&json[..end]);
            assert_eq!(text_of(&line(&json[..end]).0), json[..end]);
        }
    }

    #[test]
    fn each_entry_gets_a_line_and_each_nonempty_container_a_fold() {
        let wanted = "<details open><summary data-folded=\"3 items ]\">[</summary><div>\
                      <div>{},</div>\
                      <details open><summary data-folded=\"1 field }\">{</summary><div>\
                      <div><span class=\"jk\">&quot;a&quot;:</span><span class=\"jn\">1</span></div>\
                      </div></details><div>},</div>\
                      <div><span class=\"jl\">null</span></div>\
                      </div></details><div>]</div>";
        assert_eq!(tree(r#"[{},{"a":1},null]"#).into_string(), wanted);
    }

    #[test]
    fn markup_in_keys_and_strings_is_escaped() {
        let json = r#"{"<b>&amp;":["</summary><script>"]}"#;
        for html in [assert_exact_and_balanced(json), line(json).into_string()] {
            assert!(!html.contains("<b>") && !html.contains("<script"), "{html}");
        }
    }

    #[test]
    fn depth_and_size_are_limited_without_losing_text() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        let html = assert_exact_and_balanced(&deep);
        assert_eq!(html.matches("<details").count(), DEPTH_MAX);

        let long = format!("[[{}\"<b>\"]]", "0,".repeat(100_000));
        let html = assert_exact_and_balanced(&long);
        assert!(html.matches("<span").count() < TOKENS_MAX && !html.contains("<b>"));
        assert_eq!(html.matches("<details>").count(), 1, "it starts folded");
    }
}
