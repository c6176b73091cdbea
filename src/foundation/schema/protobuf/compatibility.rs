//! Confluent's compatibility rules for Protobuf: messages are matched by name, and fields by
//! number. Enums and extensions are not compared.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::kind::Kind;
use super::tree::Label;
use super::types::{FieldType, MessageType, ROOT_SCOPE, Types};
use crate::common::{Budget, INCOMPATIBILITIES_MAX, Incompatibility, TooComplex};

/// The steps that looking up or queuing a message costs, apart from the length of its name.
const MESSAGE_STEPS: usize = 4;
const NAME_BYTES_PER_STEP: usize = 8;

pub(super) fn incompatibilities(
    reader: &Types,
    writer: &Types,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let mut comparison = Comparison {
        reader,
        writer,
        budget,
        pending: VecDeque::new(),
        seen: BTreeSet::new(),
        found: Vec::new(),
    };
    let [read, written] = [reader, writer].map(|it| it.relative_name(it.package, ROOT_SCOPE));
    if read != written {
        comparison.found.push(Incompatibility {
            error_type: "PACKAGE_CHANGED",
            path: "#/".to_owned(),
            reason: format!("The reader's package is {read:?}, but the writer's is {written:?}"),
        });
    }

    // A queue instead of recursion, because a chain of messages can be very long.
    comparison.match_messages(&reader.roots, &writer.roots)?;
    while let Some((read, written)) = comparison.pending.pop_front() {
        if comparison.is_full() {
            break;
        }
        comparison.compare_messages(&reader.messages[read], &writer.messages[written])?;
    }
    Ok(comparison.found)
}

/// Returns the name of a message without its package.
fn local_name(types: &Types, message: &MessageType) -> String {
    types.relative_name(message.scope, message.package)
}

fn own_fields(message: &MessageType) -> impl Iterator<Item = &FieldType> {
    message
        .fields
        .iter()
        .filter(|it| it.extension_scope.is_none())
}

fn own_field(message: &MessageType, number: u32) -> Option<&FieldType> {
    message
        .field(number)
        .filter(|it| it.extension_scope.is_none())
}

/// Returns the same type for all scalar types that have the same encoding.
const fn encoding(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::String => Kind::Bytes,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other,
    }
}

fn describe_type(types: &Types, field: &FieldType) -> String {
    let name = |it: &FieldType| types.type_name(it.kind);
    match (types.map_fields(field), field.kind) {
        (Some((key, value)), _) => format!("map<{}, {}>", name(key), name(value)),
        (None, Kind::Group(_)) => format!("group {}", name(field)),
        (None, _) => name(field),
    }
}

struct Comparison<'a> {
    reader: &'a Types,
    writer: &'a Types,
    budget: &'a mut Budget,
    /// Pairs of a reader's and a writer's message.
    pending: VecDeque<(usize, usize)>,
    seen: BTreeSet<(usize, usize)>,
    found: Vec<Incompatibility>,
}

impl Comparison<'_> {
    fn is_full(&self) -> bool {
        self.found.len() >= INCOMPATIBILITIES_MAX
    }

    /// Adds an incompatibility in a message of the writer. `describe` returns the rest of the path
    /// and the reason.
    fn report(
        &mut self,
        error_type: &'static str,
        written: &MessageType,
        describe: impl FnOnce() -> (String, String),
    ) {
        if !self.is_full() {
            let (rest, reason) = describe();
            let message = local_name(self.writer, written).replace('.', "/");
            self.found.push(Incompatibility {
                error_type,
                path: format!("#/{message}{rest}"),
                reason,
            });
        }
    }

    fn spend_on_name(&mut self, name: &str) -> Result<(), TooComplex> {
        self.budget
            .spend(MESSAGE_STEPS + name.len() / NAME_BYTES_PER_STEP)
    }

    fn enqueue(&mut self, read: usize, written: usize) {
        if self.seen.insert((read, written)) {
            self.pending.push_back((read, written));
        }
    }

    fn match_messages(&mut self, read: &[usize], written: &[usize]) -> Result<(), TooComplex> {
        let (reader, writer) = (self.reader, self.writer);
        let mut by_name = BTreeMap::new();
        for index in read {
            self.spend_on_name(reader.simple_name(*index))?;
            by_name.insert(reader.simple_name(*index), *index);
        }
        for index in written {
            let (name, message) = (writer.simple_name(*index), &writer.messages[*index]);
            self.spend_on_name(name)?;
            match by_name.get(name) {
                // It is compared as the type of its field, if the field still exists.
                _ if message.is_field_body() => {}
                Some(read) => self.enqueue(*read, *index),
                None => self.report("MESSAGE_REMOVED", message, || {
                    let name = local_name(writer, message);
                    let reason = format!("The reader does not have the writer's message {name}");
                    (String::new(), reason)
                }),
            }
        }
        Ok(())
    }

    fn compare_messages(
        &mut self,
        read: &MessageType,
        written: &MessageType,
    ) -> Result<(), TooComplex> {
        self.budget
            .spend(MESSAGE_STEPS + 2 * (read.fields.len() + written.fields.len()))?;
        for name in read.oneofs.iter().chain(&written.oneofs) {
            self.spend_on_name(name)?;
        }
        self.check_joined_fields(read, written);
        self.check_removed_fields(read, written);
        for field in own_fields(read) {
            let place = || field_path(read, field);
            let (name, number) = (&field.name, field.number);
            let Some(other) = own_field(written, number) else {
                if field.is_required() {
                    self.report("REQUIRED_FIELD_ADDED", written, || {
                        let reason = format!(
                            "The reader requires the field {name} ({number}), which the writer \
                             does not have"
                        );
                        (place(), reason)
                    });
                }
                continue;
            };

            let (reader, writer) = (self.reader, self.writer);
            if let Some(error_type) = self.compare_fields(field, other)? {
                self.report(error_type, written, || {
                    let (ours, theirs) =
                        (describe_type(reader, field), describe_type(writer, other));
                    let reason = format!(
                        "The field {name} ({number}) has the type {ours} in the reader, but \
                         {theirs} in the writer"
                    );
                    (place(), reason)
                });
            } else if let (Some(ours), Some(theirs)) = (field.label, other.label)
                && ours != theirs
                && field.kind.wire_type().is_number()
            {
                self.report("FIELD_NUMERIC_LABEL_CHANGED", written, || {
                    let [ours, theirs] = [ours, theirs].map(Label::name);
                    let reason = format!(
                        "The numeric field {name} ({number}) is {ours} in the reader, but \
                         {theirs} in the writer"
                    );
                    (place(), reason)
                });
            }
        }
        self.match_messages(&read.nested, &written.nested)
    }

    /// Returns the error type if the types of two fields differ.
    fn compare_fields(
        &mut self,
        read: &FieldType,
        written: &FieldType,
    ) -> Result<Option<&'static str>, TooComplex> {
        match (
            self.reader.map_fields(read),
            self.writer.map_fields(written),
        ) {
            (Some(read), Some(written)) => {
                let key = self.compare_kinds(read.0.kind, written.0.kind)?;
                Ok(key.or(self.compare_kinds(read.1.kind, written.1.kind)?))
            }
            (None, None) => self.compare_kinds(read.kind, written.kind),
            _ => Ok(Some("FIELD_KIND_CHANGED")),
        }
    }

    fn compare_kinds(
        &mut self,
        read: Kind,
        written: Kind,
    ) -> Result<Option<&'static str>, TooComplex> {
        Ok(match (read, written) {
            (Kind::Message(read), Kind::Message(written))
            | (Kind::Group(read), Kind::Group(written)) => {
                let ours = local_name(self.reader, &self.reader.messages[read]);
                let theirs = local_name(self.writer, &self.writer.messages[written]);
                self.spend_on_name(&ours)?;
                self.spend_on_name(&theirs)?;
                if ours == theirs {
                    self.enqueue(read, written);
                }
                (ours != theirs).then_some("FIELD_NAMED_TYPE_CHANGED")
            }
            _ if read.message().or(written.message()).is_some() => Some("FIELD_KIND_CHANGED"),
            _ => (encoding(read) != encoding(written)).then_some("FIELD_SCALAR_KIND_CHANGED"),
        })
    }

    /// Finds oneofs of the reader with members that the writer can set at the same time.
    fn check_joined_fields(&mut self, read: &MessageType, written: &MessageType) {
        // For each oneof: the writer's oneofs that its members come from, and the other members.
        let mut origins: BTreeMap<usize, (BTreeSet<usize>, usize)> = BTreeMap::new();
        for field in own_fields(read) {
            if let (Some(oneof), Some(other)) = (field.oneof, own_field(written, field.number)) {
                let (oneofs, independent) = origins.entry(oneof).or_default();
                oneofs.extend(other.oneof);
                *independent += usize::from(other.oneof.is_none());
            }
        }
        for (oneof, (oneofs, independent)) in origins {
            let error_type = match independent {
                2.. => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                _ if oneofs.len() + independent > 1 => "FIELD_MOVED_TO_EXISTING_ONEOF",
                _ => continue,
            };
            self.report(error_type, written, || {
                let name = &read.oneofs[oneof];
                let reason = format!(
                    "The reader's oneof {name} has fields that the writer can set together"
                );
                (format!("/{name}"), reason)
            });
        }
    }

    fn check_removed_fields(&mut self, read: &MessageType, written: &MessageType) {
        // A oneof survives if the reader has its name or one of its members.
        let names: BTreeSet<_> = read.oneofs.iter().collect();
        let mut survives: Vec<bool> = written.oneofs.iter().map(|it| names.contains(it)).collect();
        let is_kept = |field: &FieldType| own_field(read, field.number).is_some();
        for oneof in own_fields(written)
            .filter(|it| is_kept(it))
            .filter_map(|it| it.oneof)
        {
            survives[oneof] = true;
        }

        for field in own_fields(written).filter(|it| !is_kept(it)) {
            let (error_type, role) = match field.oneof {
                Some(oneof) if survives[oneof] => ("ONEOF_FIELD_REMOVED", "oneof"),
                _ if field.is_required() => ("REQUIRED_FIELD_REMOVED", "required"),
                _ => continue,
            };
            self.report(error_type, written, || {
                let (name, number) = (&field.name, field.number);
                let reason =
                    format!("The reader does not have the writer's {role} field {name} ({number})");
                (field_path(written, field), reason)
            });
        }
    }
}

fn field_path(message: &MessageType, field: &FieldType) -> String {
    match field.oneof {
        Some(oneof) => format!("/{}/{}", message.oneofs[oneof], field.number),
        None => format!("/{}", field.number),
    }
}
