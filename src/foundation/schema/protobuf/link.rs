//! Resolves the names in a set of files and builds their types.
//!
//! All files are declared before any name is resolved, so their order does not matter and import
//! cycles are harmless.

use std::collections::{BTreeMap, BTreeSet};

use super::kind::Kind;
use super::limits::{NAME_BYTES_MAX, PACKAGE_PARTS_MAX};
use super::literal::normalize_default;
use super::tree::{
    Declarations, Enum, Extend, Field, FieldForm, File, Import, ImportKind, Label, Message,
    ranges_contain,
};
use super::types::{
    EnumType, FieldType, MAIN_FILE, MessageType, ROOT_SCOPE, Scope, Symbol, Target, Types,
};
use super::well_known;
use crate::common::{InvalidSchema, Strictness, excerpt};

/// A file and the path by which others import it.
pub(super) type NamedFile<'a> = (&'a str, &'a File);

pub(super) struct Linked {
    pub types: Types,
    /// The imports that make the main file loadable: those that exist, and those that it omits.
    pub imports: Vec<Import>,
}

/// Links `files`, of which the first is the schema itself. Only that file can be strict.
pub(super) fn link(
    files: &[NamedFile<'_>],
    strictness: Strictness,
) -> Result<Linked, InvalidSchema> {
    let mut linker = Linker::new(files, strictness);
    let in_file = |file: usize, error: InvalidSchema| match file {
        MAIN_FILE => error,
        _ => InvalidSchema(format!("in {:?}: {error}", excerpt(files[file].0))),
    };

    let mut bodies = Vec::new();
    for file in 0..files.len() {
        linker.file = file;
        bodies.push(linker.declare_file().map_err(|it| in_file(file, it))?);
    }
    // The main file comes last, so that `visible` ends up describing it.
    for (file, body) in bodies.iter().enumerate().rev() {
        linker.file = file;
        linker.define_file(body).map_err(|it| in_file(file, it))?;
    }
    linker.finish(&bodies)
}

/// The declarations of one file that contain type names.
#[derive(Default)]
struct Bodies<'a> {
    package: usize,
    roots: Vec<usize>,
    messages: Vec<(usize, &'a Message)>,
    extends: Vec<(usize, &'a Extend)>,
}

struct Linker<'a> {
    files: &'a [NamedFile<'a>],
    strictness: Strictness,
    types: Types,
    /// The index of each import path.
    paths: BTreeMap<&'a str, usize>,
    public_imports: Vec<BTreeSet<usize>>,
    /// The file that is being linked.
    file: usize,
    /// The files that the main file uses without importing them.
    omitted_imports: BTreeSet<usize>,
}

impl<'a> Linker<'a> {
    fn new(files: &'a [NamedFile<'a>], strictness: Strictness) -> Self {
        let names = files.iter().map(|it| it.0).zip(0..);
        let paths: BTreeMap<_, _> = names.skip(1).collect();
        let public_imports = files.iter().map(|(_, file)| {
            let public = file
                .imports
                .iter()
                .filter(|it| it.kind == ImportKind::Public);
            let public = public.filter_map(|it| paths.get(it.path.as_str()));
            public.copied().collect()
        });
        Self {
            files,
            strictness,
            types: Types {
                scopes: vec![Scope::default()],
                ..Types::default()
            },
            public_imports: public_imports.collect(),
            paths,
            file: MAIN_FILE,
            omitted_imports: BTreeSet::new(),
        }
    }

    fn is_strict(&self) -> bool {
        self.file == MAIN_FILE && self.strictness == Strictness::Strict
    }

    fn is_proto3(&self) -> bool {
        self.files[self.file].1.is_proto3()
    }

    fn error(&self, scope: usize, name: &str, reason: &str) -> InvalidSchema {
        InvalidSchema(format!("{}: {reason}", self.types.full_name(scope, name)))
    }

    fn add_scope(&mut self, parent: usize, name: &str) -> usize {
        self.types.scopes.push(Scope {
            parent,
            name: name.to_owned(),
            full_length: self.types.scopes[parent].full_length + 1 + name.len(),
            symbols: BTreeMap::new(),
        });
        self.types.scopes.len() - 1
    }

    /// Adds a symbol. If two files declare a name, the first declaration is used.
    fn add_symbol(
        &mut self,
        scope: usize,
        name: &str,
        target: Target,
    ) -> Result<(), InvalidSchema> {
        let file = self.file;
        if self.types.scopes[scope].full_length + 1 + name.len() > NAME_BYTES_MAX {
            let reason = format!("the full name is longer than {NAME_BYTES_MAX} bytes");
            return Err(self.error(scope, name, &reason));
        }
        let symbols = &mut self.types.scopes[scope].symbols;
        match symbols.get(name) {
            None => drop(symbols.insert(name.to_owned(), Symbol { file, target })),
            Some(first) if first.file == file => {
                return Err(self.error(scope, name, "the name is declared twice"));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn declare_file(&mut self) -> Result<Bodies<'a>, InvalidSchema> {
        let file = self.files[self.file].1;
        if file.package.split('.').count() > PACKAGE_PARTS_MAX {
            let reason = format!("the package name has more than {PACKAGE_PARTS_MAX} parts");
            return Err(InvalidSchema(reason));
        }
        let mut package = ROOT_SCOPE;
        for part in file.package.split_terminator('.') {
            package = match self.types.lookup(package, part).map(|it| it.target) {
                Some(Target::Package(inner)) => inner,
                _ => {
                    let inner = self.add_scope(package, part);
                    self.add_symbol(package, part, Target::Package(inner))?;
                    inner
                }
            };
        }
        let mut bodies = Bodies {
            package,
            ..Bodies::default()
        };
        bodies.roots = self.declare(package, &file.declarations, &mut bodies)?;
        Ok(bodies)
    }

    /// Declares types recursively and returns the messages of this level.
    fn declare(
        &mut self,
        scope: usize,
        declarations: &'a Declarations,
        bodies: &mut Bodies<'a>,
    ) -> Result<Vec<usize>, InvalidSchema> {
        let mut indexes = Vec::new();
        for message in &declarations.messages {
            let index = self.types.messages.len();
            self.add_symbol(scope, &message.name, Target::Type(Kind::Message(index)))?;
            // A second declaration shares the first one's scope, so that its nested types resolve.
            let inner = match self.types.message_in(scope, &message.name) {
                Some(first) if first != index => self.types.messages[first].scope,
                _ => self.add_scope(scope, &message.name),
            };
            let ranges = message.extensions.iter().flat_map(|it| &it.ranges);
            let mut extension_ranges: Vec<_> = ranges.copied().collect();
            extension_ranges.sort_unstable();
            self.types.messages.push(MessageType {
                scope: inner,
                package: bodies.package,
                oneofs: message.oneofs.iter().map(|it| it.name.clone()).collect(),
                extension_ranges,
                is_map_entry: message.is_map_entry(),
                is_group: message.is_implied && !message.is_map_entry(),
                ..MessageType::default()
            });
            self.types.messages[index].nested =
                self.declare(inner, &message.declarations, bodies)?;
            bodies.messages.push((index, message));
            indexes.push(index);
        }
        for declaration in &declarations.enums {
            self.declare_enum(scope, declaration)?;
        }
        let extends = declarations.extends.iter().map(|it| (scope, it));
        bodies.extends.extend(extends);
        Ok(indexes)
    }

    fn declare_enum(&mut self, scope: usize, declaration: &Enum) -> Result<(), InvalidSchema> {
        let kind = Kind::Enum(self.types.enums.len());
        self.add_symbol(scope, &declaration.name, Target::Type(kind))?;
        let (mut names, mut numbers) = (BTreeMap::new(), BTreeMap::new());
        for value in declaration.values.iter().rev() {
            names.insert(value.number, value.name.clone());
            numbers.insert(value.name.clone(), value.number);
        }
        self.types.enums.push(EnumType {
            scope,
            name: declaration.name.clone(),
            names,
            numbers,
            is_closed: !self.is_proto3(),
            is_null: declaration.name == "NullValue"
                && self.types.relative_name(scope, ROOT_SCOPE) == well_known::PACKAGE,
        });
        Ok(())
    }

    /// Finds the files that the current one imports, directly or through public imports.
    fn find_visible_files(&mut self) {
        let imports = self.files[self.file].1.imports.iter();
        let mut pending: Vec<usize> = imports
            .filter_map(|it| self.paths.get(it.path.as_str()).copied())
            .collect();
        let mut visible = vec![false; self.files.len()];
        visible[self.file] = true;
        while let Some(file) = pending.pop() {
            if !std::mem::replace(&mut visible[file], true) {
                pending.extend(&self.public_imports[file]);
            }
        }
        self.types.visible = visible;
    }

    fn define_file(&mut self, bodies: &Bodies<'_>) -> Result<(), InvalidSchema> {
        let file = self.files[self.file].1;
        let is_missing = |it: &&Import| !self.paths.contains_key(it.path.as_str());
        if let (true, Some(import)) = (self.is_strict(), file.imports.iter().find(is_missing)) {
            return Err(InvalidSchema(format!(
                "the import {:?} is neither built in nor among the schema's references",
                excerpt(&import.path)
            )));
        }
        self.find_visible_files();

        for (index, message) in &bodies.messages {
            self.define_message(*index, message)?;
        }
        let mut numbers = BTreeSet::new();
        for (scope, extend) in &bodies.extends {
            self.define_extensions(*scope, extend, &mut numbers)?;
        }
        for method in file.services.iter().flat_map(|it| &it.methods) {
            for part in [&method.request, &method.response] {
                self.resolve_message(bodies.package, &method.name, &part.type_name)?;
            }
        }
        Ok(())
    }

    /// Resolves a type name that the declaration `user` in `scope` contains.
    fn resolve(&mut self, scope: usize, user: &str, name: &str) -> Result<Kind, InvalidSchema> {
        let Some((kind, file)) = self.types.resolve_type(scope, name, &self.types.visible) else {
            return Err(self.error(scope, user, &format!("the type {name} is not defined")));
        };
        if let Some(file) = file.filter(|it| !self.types.visible[*it]) {
            if self.is_strict() {
                let path = excerpt(self.files[file].0);
                let reason = format!("the type {name} is in {path:?}, which is not imported");
                return Err(self.error(scope, user, &reason));
            }
            if self.file == MAIN_FILE {
                self.omitted_imports.insert(file);
            }
        }
        Ok(kind)
    }

    fn resolve_message(
        &mut self,
        scope: usize,
        user: &str,
        name: &str,
    ) -> Result<usize, InvalidSchema> {
        let message = self.resolve(scope, user, name)?.message();
        message.ok_or_else(|| self.error(scope, user, &format!("{name} is not a message")))
    }

    fn define_field(&mut self, scope: usize, field: &Field) -> Result<FieldType, InvalidSchema> {
        let kind = match field.form {
            FieldForm::Group => {
                Kind::Group(self.resolve_message(scope, &field.name, &field.type_name)?)
            }
            _ => self.resolve(scope, &field.name, &field.type_name)?,
        };
        let is_proto3 = self.is_proto3();
        let is_repeated = field.label == Some(Label::Repeated);

        if self.is_strict() {
            let mistake = match field.options.get("default") {
                Some(_) if is_proto3 => Some("proto3 has no default values"),
                Some(_) if is_repeated => Some("a repeated field cannot have a default"),
                Some(value) if normalize_default(&self.types, kind, value).is_none() => {
                    Some("the default is not a value of the field's type")
                }
                _ => None,
            };
            if let Some(reason) = mistake {
                return Err(self.error(scope, &field.name, reason));
            }
        }
        Ok(FieldType {
            name: field.name.clone(),
            number: field.number.cast_unsigned(),
            kind,
            label: field.label,
            oneof: None,
            is_proto3,
            is_packed: is_repeated
                && kind.wire_type().is_number()
                && field.options.flag("packed", 2).unwrap_or(is_proto3),
            required_index: 0,
            extension_scope: None,
        })
    }

    fn define_message(&mut self, index: usize, message: &Message) -> Result<(), InvalidSchema> {
        let scope = self.types.messages[index].scope;
        let (mut fields, mut numbers) = (Vec::new(), BTreeMap::new());
        for (oneof, field) in message.all_fields() {
            let defined = self.define_field(scope, field)?;
            let is_closed =
                matches!(defined.kind, Kind::Enum(it) if self.types.enums[it].is_closed);
            if is_closed && defined.is_proto3 && self.is_strict() {
                let reason = "a proto3 message cannot use a proto2 enum";
                return Err(self.error(scope, &field.name, reason));
            }
            // A field's own name takes precedence over the JSON name of another.
            numbers.insert(field.name.clone(), defined.number);
            numbers.entry(field.json_name()).or_insert(defined.number);
            fields.push(FieldType { oneof, ..defined });
        }
        // Other files can have added their extensions already.
        let message = &mut self.types.messages[index];
        fields.append(&mut message.fields);
        (message.fields, message.numbers) = (fields, numbers);
        Ok(())
    }

    fn define_extensions(
        &mut self,
        scope: usize,
        extend: &Extend,
        numbers: &mut BTreeSet<(usize, u32)>,
    ) -> Result<(), InvalidSchema> {
        for field in &extend.fields {
            let extendee = self.resolve_message(scope, &field.name, &extend.extendee)?;
            let mut defined = self.define_field(scope, field)?;
            defined.extension_scope = Some(scope);
            let number = defined.number;

            let ranges = &self.types.messages[extendee].extension_ranges;
            let is_free =
                ranges_contain(ranges, field.number) && numbers.insert((extendee, number));
            if !is_free && self.is_strict() {
                let reason = format!("{number} is not a free extension number of its message");
                return Err(self.error(scope, &field.name, &reason));
            }
            self.add_symbol(scope, &field.name, Target::Extension { extendee, number })?;
            self.types.messages[extendee].fields.push(defined);
        }
        Ok(())
    }

    /// Rejects a name that both the main file and a file that it can see declare.
    fn check_conflicts(&self, bodies: &[Bodies<'_>]) -> Result<(), InvalidSchema> {
        let visible = (1..self.files.len()).filter(|it| self.types.visible[*it]);
        for (file, scope) in visible.map(|it| (it, bodies[it].package)) {
            let declarations = &self.files[file].1.declarations;
            let enums = declarations.enums.iter().map(|it| &it.name);
            let mut names = declarations.messages.iter().map(|it| &it.name).chain(enums);
            let owner = |name: &str| self.types.lookup(scope, name).map(|it| it.file);
            if let Some(name) = names.find(|it| owner(it) == Some(MAIN_FILE)) {
                let path = excerpt(self.files[file].0);
                return Err(self.error(scope, name, &format!("{path:?} declares it too")));
            }
        }
        Ok(())
    }

    fn finish(mut self, bodies: &[Bodies<'_>]) -> Result<Linked, InvalidSchema> {
        if self.is_strict() {
            self.check_conflicts(bodies)?;
        }
        self.types.messages.iter_mut().for_each(finish_message);
        for index in 0..self.types.messages.len() {
            let messages = &mut self.types.messages;
            let nested = messages[index].nested.iter().copied();
            let records = nested.filter(|it| !messages[*it].is_field_body()).collect();
            messages[index].nested_records = records;
        }
        well_known::mark_types(&mut self.types);

        // A file that only re-exports another stands for it, as it does in Confluent's clients.
        let main = self.files[MAIN_FILE].1;
        let declarations = &main.declarations;
        let is_empty = declarations.messages.is_empty() && declarations.enums.is_empty();
        let exported = self.public_imports[MAIN_FILE].first().copied();
        let exported = exported.filter(|_| is_empty && main.imports.len() == 1);
        self.types.roots = bodies[exported.unwrap_or(MAIN_FILE)].roots.clone();
        self.types.package = bodies[MAIN_FILE].package;

        let mut seen = BTreeSet::new();
        let exists = |it: &&Import| self.paths.contains_key(it.path.as_str());
        let stated = main.imports.iter().filter(exists);
        let omitted = self.omitted_imports.iter().map(|it| Import {
            kind: ImportKind::Plain,
            path: self.files[*it].0.to_owned(),
        });
        let stated = stated.filter(|it| seen.insert(&it.path)).cloned();
        Ok(Linked {
            imports: stated.chain(omitted).collect(),
            types: self.types,
        })
    }
}

fn finish_message(message: &mut MessageType) {
    message.fields.sort_by_key(|it| it.number);
    message.fields.dedup_by_key(|it| it.number);
    message.fields.shrink_to_fit();
    for (position, field) in message.fields.iter_mut().enumerate() {
        if field.is_required() {
            field.required_index = message.required.len();
            message.required.push(position);
        }
        if field.has_implicit_presence() || (field.is_repeated() && field.extension_scope.is_none())
        {
            message.always_printed.push(position);
        }
    }
    message.is_map_entry &= matches!(
        &message.fields[..],
        [key, value] if (key.number, value.number) == (1, 2)
            && key.kind.is_map_key()
            && !key.is_repeated()
            && !value.is_repeated()
    );
}
