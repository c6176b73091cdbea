//! The rules of the Protobuf language that only new schemas must follow. Other registries have
//! stored schemas that break them.

use std::collections::{BTreeMap, BTreeSet};

use super::limits::FIELD_NUMBER_MAX;
use super::tree::{
    Declarations, Enum, Field, File, Message, Range, Reserved, Value, ranges_contain,
};
use crate::common::InvalidSchema;

/// The field numbers that Protobuf's implementation reserves.
const INTERNAL_NUMBERS: std::ops::Range<i32> = 19_000..20_000;

pub(super) fn check_rules(file: &File) -> Result<(), InvalidSchema> {
    let place = Place {
        name: file.package.clone(),
        is_proto3: file.is_proto3(),
    };
    for service in &file.services {
        let methods = service.methods.iter().map(|it| &it.name);
        place.inside(&service.name).check_unique(methods)?;
    }
    place.check_declarations(&file.declarations, file.services.iter().map(|it| &it.name))
}

/// The package, message or enum that is being checked.
struct Place {
    name: String,
    is_proto3: bool,
}

impl Place {
    fn inside(&self, name: &str) -> Self {
        let name = match self.name.as_str() {
            "" => name.to_owned(),
            outer => format!("{outer}.{name}"),
        };
        Self { name, ..*self }
    }

    fn error(&self, reason: &str) -> InvalidSchema {
        InvalidSchema(format!("{}: {reason}", self.name))
    }

    fn check_unique<'a>(
        &self,
        mut names: impl Iterator<Item = &'a String>,
    ) -> Result<(), InvalidSchema> {
        let mut seen = BTreeSet::new();
        match names.find(|it| !seen.insert(*it)) {
            Some(name) => Err(self.inside(name).error("the name is declared twice")),
            None => Ok(()),
        }
    }

    /// Checks the declarations of a scope that also has `other_names`.
    fn check_declarations<'a>(
        &self,
        declarations: &'a Declarations,
        other_names: impl Iterator<Item = &'a String>,
    ) -> Result<(), InvalidSchema> {
        let extensions = || declarations.extends.iter().flat_map(|it| &it.fields);
        // The values of an enum are in the scope that declares the enum.
        let values = declarations.enums.iter().flat_map(|it| &it.values);
        let names = other_names
            .chain(declarations.messages.iter().map(|it| &it.name))
            .chain(declarations.enums.iter().map(|it| &it.name))
            .chain(values.map(|it| &it.name))
            .chain(extensions().map(|it| &it.name));
        self.check_unique(names)?;

        extensions().try_for_each(|it| self.check_field(it))?;
        for declaration in &declarations.enums {
            self.inside(&declaration.name).check_enum(declaration)?;
        }
        for message in &declarations.messages {
            self.inside(&message.name).check_message(message)?;
        }
        Ok(())
    }

    fn check_field(&self, field: &Field) -> Result<(), InvalidSchema> {
        let reason = match field.options.get("json_name") {
            _ if INTERNAL_NUMBERS.contains(&field.number) => {
                "Protobuf reserves the field numbers 19000 to 19999"
            }
            None | Some(Value::Text(_)) => return Ok(()),
            Some(_) => "json_name must be a string",
        };
        Err(self.inside(&field.name).error(reason))
    }

    /// Returns the sorted ranges, after checking that they are valid and disjoint.
    fn sorted_ranges<'a>(
        &self,
        reserved: &'a [Vec<Reserved>],
        extensions: impl Iterator<Item = &'a Range>,
        allowed_starts: std::ops::RangeInclusive<i32>,
    ) -> Result<Vec<Range>, InvalidSchema> {
        let reserved = reserved.iter().flatten().filter_map(|it| match it {
            Reserved::Range(range) => Some(range),
            Reserved::Name(_) => None,
        });
        let mut ranges: Vec<Range> = reserved.chain(extensions).copied().collect();
        ranges.sort_unstable();

        let is_invalid = |it: &&Range| !allowed_starts.contains(&it.start) || it.last() < it.start;
        if let Some(Range { start, .. }) = ranges.iter().find(is_invalid) {
            return Err(self.error(&format!("the range that starts at {start} is invalid")));
        }
        if let Some(pair) = ranges.windows(2).find(|it| it[1].start <= it[0].last()) {
            return Err(self.error(&format!("the number {} is in two ranges", pair[1].start)));
        }
        Ok(ranges)
    }

    fn check_message(&self, message: &Message) -> Result<(), InvalidSchema> {
        if self.is_proto3 && !message.extensions.is_empty() {
            return Err(self.error("proto3 has no extension ranges"));
        }
        let fields = || message.all_fields().map(|it| it.1);
        let oneofs = message.oneofs.iter().map(|it| &it.name);
        self.check_declarations(
            &message.declarations,
            fields().map(|it| &it.name).chain(oneofs),
        )?;

        let extensions = message.extensions.iter().flat_map(|it| &it.ranges);
        let ranges = self.sorted_ranges(&message.reserved, extensions, 1..=FIELD_NUMBER_MAX)?;
        let reserved_names = reserved_names(&message.reserved);
        let legacy_json = message
            .options
            .flag("deprecated_legacy_json_field_conflicts", 11);
        let needs_unique_json = self.is_proto3 && legacy_json != Some(true);
        let (mut numbers, mut json_names) = (BTreeMap::new(), BTreeMap::new());
        for field in fields() {
            self.check_field(field)?;
            let number = field.number;
            let reason = if let Some(other) = numbers.insert(number, &field.name) {
                format!("the field {other} has the number {number} too")
            } else if ranges_contain(&ranges, number) {
                format!("the number {number} is reserved or in an extension range")
            } else if reserved_names.contains(field.name.as_bytes()) {
                "the name is reserved".to_owned()
            } else {
                match json_names.insert(field.json_name(), &field.name) {
                    Some(other) if needs_unique_json => {
                        format!("the field {other} has the same JSON name")
                    }
                    _ => continue,
                }
            };
            return Err(self.inside(&field.name).error(&reason));
        }
        Ok(())
    }

    fn check_enum(&self, declaration: &Enum) -> Result<(), InvalidSchema> {
        let Some(first) = declaration.values.first() else {
            return Err(self.error("an enum needs at least one value"));
        };
        // Confluent's normalized text puts negative values before zero.
        let has_zero = declaration.values.iter().any(|it| it.number == 0);
        if self.is_proto3 && (first.number > 0 || !has_zero) {
            return Err(self.error("the first value of a proto3 enum must be 0"));
        }

        let ranges = self.sorted_ranges(&declaration.reserved, [].iter(), i32::MIN..=i32::MAX)?;
        let reserved_names = reserved_names(&declaration.reserved);
        let allows_alias = declaration.options.flag("allow_alias", 2) == Some(true);
        let mut numbers = BTreeSet::new();
        for value in &declaration.values {
            let reason = if !numbers.insert(value.number) && !allows_alias {
                "another value has the same number, and allow_alias is not set"
            } else if ranges_contain(&ranges, value.number) {
                "the number is reserved"
            } else if reserved_names.contains(value.name.as_bytes()) {
                "the name is reserved"
            } else {
                continue;
            };
            return Err(self.inside(&value.name).error(reason));
        }
        Ok(())
    }
}

fn reserved_names(reserved: &[Vec<Reserved>]) -> BTreeSet<&[u8]> {
    let names = reserved.iter().flatten().filter_map(|it| match it {
        Reserved::Name(name) => Some(&name[..]),
        Reserved::Range(_) => None,
    });
    names.collect()
}
