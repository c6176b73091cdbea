//! Prints a syntax tree in the layout that Confluent's registry uses. GUIDs are hashes of this
//! text, so every space counts, including the indentation of empty lines.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::limits::{FIELD_NUMBER_MAX, PRINTED_BYTES_MAX};
use super::tree::{
    Declarations, Enum, Extend, Extensions, Field, FieldForm, File, ImportKind, Message, Method,
    Options, Range, Reserved, Service, Setting, Value, simple_name,
};

/// Returns the text, unless it exceeds [`PRINTED_BYTES_MAX`].
pub(super) fn print_file(file: &File) -> Option<String> {
    let mut printer = Printer::default();
    printer.file(file);
    printer.out.shrink_to_fit();
    (printer.out.len() <= PRINTED_BYTES_MAX).then_some(printer.out)
}

/// The implied messages of one scope that have not been printed yet.
type Implied<'a> = BTreeMap<&'a str, &'a Message>;

fn implied(declarations: &Declarations) -> Implied<'_> {
    let messages = declarations.messages.iter().filter(|it| it.is_implied);
    messages.map(|it| (it.name.as_str(), it)).collect()
}

#[derive(Default)]
struct Printer {
    out: String,
    level: usize,
}

impl Printer {
    /// Appends text that has a line break only at its end, if at all.
    fn put(&mut self, text: &str) {
        if self.out.len() > PRINTED_BYTES_MAX {
            return;
        }
        if self.out.ends_with('\n') {
            self.out.extend(std::iter::repeat_n("  ", self.level));
        }
        self.out.push_str(text);
    }

    fn indented(&mut self, print: impl FnOnce(&mut Self)) {
        self.level += 1;
        print(self);
        self.level -= 1;
    }

    /// Prints a line break and the indented items, if there are any. The line break ends the line
    /// of the opening brace for the first section of a block, and is an empty line for the others.
    fn section<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut print: impl FnMut(&mut Self, T),
    ) {
        for (index, item) in items.into_iter().enumerate() {
            if index == 0 {
                self.put("\n");
            }
            self.indented(|it| print(it, item));
        }
    }

    /// Prints the items on lines of their own, with commas between them.
    fn lines<T>(&mut self, brackets: [&str; 2], items: &[T], print: impl Fn(&mut Self, &T)) {
        self.put(brackets[0]);
        self.put("\n");
        for (index, item) in items.iter().enumerate() {
            self.indented(|it| print(it, item));
            self.put(if index + 1 < items.len() { ",\n" } else { "\n" });
        }
        self.put(brackets[1]);
    }

    /// Prints a list in square brackets, on one line if it has one item.
    fn short_list<T>(&mut self, items: &[T], print: impl Fn(&mut Self, &T)) {
        let [only] = items else {
            return self.lines(["[", "]"], items, print);
        };
        self.put("[");
        print(self, only);
        self.put("]");
    }

    fn empty_line_unless(&mut self, is_empty: bool) {
        if !is_empty {
            self.put("\n");
        }
    }

    fn file(&mut self, file: &File) {
        if let Some(syntax) = file.syntax {
            self.put(&format!("syntax = \"{}\";\n", syntax.name()));
        }
        if !file.package.is_empty() {
            self.put(&format!("package {};\n", file.package));
        }
        self.empty_line_unless(file.imports.is_empty());
        for (kind, keyword) in [
            (ImportKind::Plain, "import"),
            (ImportKind::Public, "import public"),
            (ImportKind::Weak, "import weak"),
        ] {
            for import in file.imports.iter().filter(|it| it.kind == kind) {
                self.put(&format!("{keyword} {};\n", quoted(import.path.as_bytes())));
            }
        }
        self.empty_line_unless(file.options.settings.is_empty());
        file.options.settings.iter().for_each(|it| self.option(it));

        let declarations = &file.declarations;
        self.empty_line_unless(!has_types(declarations));
        self.types(declarations);
        self.empty_line_unless(declarations.extends.is_empty());
        let mut implied = implied(declarations);
        for extend in &declarations.extends {
            self.extend(extend, &mut implied);
        }
        self.empty_line_unless(file.services.is_empty());
        file.services.iter().for_each(|it| self.service(it));
    }

    fn types(&mut self, declarations: &Declarations) {
        for message in declarations.messages.iter().filter(|it| !it.is_implied) {
            self.put(&format!("message {}", message.name));
            self.message_body(message);
        }
        declarations
            .enums
            .iter()
            .for_each(|it| self.enumeration(it));
    }

    fn message_body(&mut self, message: &Message) {
        let declarations = &message.declarations;
        let mut implied = implied(declarations);
        self.put(" {");
        self.section(&message.reserved, |it, items| {
            it.reserved(items, FIELD_NUMBER_MAX)
        });
        self.section(&message.options.settings, Self::option);
        self.fields(&message.fields, false, &mut implied);
        self.section(&message.oneofs, |it, oneof| {
            it.put(&format!("oneof {} {{", oneof.name));
            it.section(&oneof.options.settings, Self::option);
            it.fields(&oneof.fields, false, &mut implied);
            it.fields(&oneof.fields, true, &mut implied);
            it.put("}\n");
        });
        self.fields(&message.fields, true, &mut implied);
        self.section(&message.extensions, Self::extensions);
        self.section(&declarations.extends, |it, extend| {
            it.extend(extend, &mut implied)
        });
        self.section(has_types(declarations).then_some(declarations), Self::types);
        self.put("}\n");
    }

    /// Prints a section with either the groups or the other fields.
    fn fields(&mut self, fields: &[Field], groups: bool, implied: &mut Implied<'_>) {
        let fields = fields
            .iter()
            .filter(|it| (it.form == FieldForm::Group) == groups);
        self.section(fields, |it, field| it.field(field, implied));
    }

    fn field(&mut self, field: &Field, implied: &mut Implied<'_>) {
        let body = match field.form {
            FieldForm::Plain => None,
            _ => implied.remove(simple_name(&field.type_name)),
        };
        let label = field
            .label
            .map_or(String::new(), |it| format!("{} ", it.name()));
        self.put(&match (field.form, body, body.map(|it| &it.fields[..])) {
            (FieldForm::Map, _, Some([key, value])) => {
                format!("map<{}, {}> {}", key.type_name, value.type_name, field.name)
            }
            (FieldForm::Group, Some(body), _) => format!("{label}group {}", body.name),
            _ => format!("{label}{} {}", field.type_name, field.name),
        });
        self.put(&format!(" = {}", field.number));
        self.option_list(&field.options);
        match body.filter(|_| field.form == FieldForm::Group) {
            Some(body) => self.message_body(body),
            None => self.put(";\n"),
        }
    }

    fn extend(&mut self, extend: &Extend, implied: &mut Implied<'_>) {
        self.put(&format!("extend {} {{", extend.extendee));
        self.section(&extend.fields, |it, field| it.field(field, implied));
        self.put("}\n");
    }

    fn reserved(&mut self, items: &[Reserved], highest: i32) {
        let items = items.iter().map(|item| match item {
            Reserved::Range(range) => range_text(*range, highest),
            Reserved::Name(name) => quoted(name),
        });
        self.put(&format!(
            "reserved {};\n",
            items.collect::<Vec<_>>().join(", ")
        ));
    }

    fn extensions(&mut self, extensions: &Extensions) {
        let ranges = extensions
            .ranges
            .iter()
            .map(|it| range_text(*it, FIELD_NUMBER_MAX));
        self.put(&format!(
            "extensions {}",
            ranges.collect::<Vec<_>>().join(", ")
        ));
        self.option_list(&extensions.options);
        self.put(";\n");
    }

    fn enumeration(&mut self, declaration: &Enum) {
        let Enum {
            name,
            reserved,
            options,
            values,
        } = declaration;
        self.put(&format!("enum {name} {{"));
        self.empty_line_unless(reserved.len() + options.settings.len() + values.len() == 0);
        self.indented(|it| {
            reserved
                .iter()
                .for_each(|items| it.reserved(items, i32::MAX));
            options
                .settings
                .iter()
                .for_each(|setting| it.option(setting));
            for value in values {
                it.put(&format!("{} = {}", value.name, value.number));
                it.option_list(&value.options);
                it.put(";\n");
            }
        });
        self.put("}\n");
    }

    fn service(&mut self, service: &Service) {
        self.put(&format!("service {} {{", service.name));
        self.section(&service.options.settings, Self::option);
        self.section(&service.methods, Self::method);
        self.put("}\n");
    }

    fn method(&mut self, method: &Method) {
        let [request, response] = [&method.request, &method.response].map(|it| {
            let stream = if it.is_stream { "stream " } else { "" };
            format!("({stream}{})", it.type_name)
        });
        self.put(&format!("rpc {} {request} returns {response}", method.name));
        if !method.options.settings.is_empty() {
            self.put(" {");
            self.section(&method.options.settings, Self::option);
            self.put("}");
        }
        self.put(";\n");
    }

    fn option(&mut self, setting: &Setting) {
        self.put("option ");
        self.setting(setting);
        self.put(";\n");
    }

    fn option_list(&mut self, options: &Options) {
        if !options.settings.is_empty() {
            self.put(" ");
            self.short_list(&options.settings, Self::setting);
        }
    }

    fn setting(&mut self, setting: &Setting) {
        self.put(&format!("{} = ", setting.name.join(".")));
        match &setting.value {
            Value::List(items) => self.short_list(items, Self::value),
            value => self.value(value),
        }
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Word(word) => self.put(word),
            Value::Text(bytes) => self.put(&quoted(bytes)),
            Value::List(items) => self.lines(["[", "]"], items, Self::value),
            Value::Message(members) => self.lines(["{", "}"], members, |it, (key, value)| {
                it.put(&format!("{key}: "));
                it.value(value);
            }),
        }
    }
}

fn has_types(declarations: &Declarations) -> bool {
    !declarations.enums.is_empty() || declarations.messages.iter().any(|it| !it.is_implied)
}

fn range_text(range: Range, highest: i32) -> String {
    match range.end {
        None => range.start.to_string(),
        Some(end) if end >= highest => format!("{} to max", range.start),
        Some(end) => format!("{} to {end}", range.start),
    }
}

fn quoted(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\0' => out.push_str("\\000"),
                '\u{7}' => out.push_str("\\a"),
                '\u{8}' => out.push_str("\\b"),
                '\u{b}' => out.push_str("\\v"),
                '\u{c}' => out.push_str("\\f"),
                '\n' | '\r' | '\t' | '\\' | '\'' | '"' => out.extend(character.escape_default()),
                other => out.push(other),
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(out, "\\{byte:03o}");
        }
    }
    out + "\""
}
