//! Parses an encoded `FileDescriptorProto`.
//!
//! prost drops the custom options, so each options message is set aside and replaced with a
//! placeholder first. The same pass enforces the limits before prost allocates anything.

use prost::Message as _;
use prost_reflect::prost_types::FileDescriptorProto;

use super::convert::{Lifted, Origin, convert};
use super::limits::{FILE_TOKENS_MAX, NESTING_MAX};
use super::tree::File;
use super::wire::{self, Item, Reader, WireType};
use crate::common::InvalidSchema;

/// The number of `FileDescriptorProto.source_code_info`, which holds comments and positions.
const SOURCE_CODE_INFO: u32 = 9;
/// The number of `uninterpreted_option` in every options message.
pub(super) const UNINTERPRETED_OPTION: u32 = 999;
/// The number of `UninterpretedOption.positive_int_value`.
const POSITIVE_INT_VALUE: u32 = 4;

pub(super) fn parse_descriptor(bytes: &[u8]) -> Result<File, InvalidSchema> {
    let mut scanner = Scanner::default();
    let skeleton = scanner.scan(Element::File, bytes, 0)?;
    let descriptor = FileDescriptorProto::decode(&skeleton[..]).map_err(not_a_descriptor)?;
    Ok(File {
        tokens: scanner.count,
        ..convert(descriptor, scanner.lifted, Origin::Descriptor)?
    })
}

pub(super) fn not_a_descriptor(error: impl std::fmt::Display) -> InvalidSchema {
    InvalidSchema(format!(
        "the schema is neither .proto source nor a base64 FileDescriptorProto: {error}"
    ))
}

/// The messages of `descriptor.proto` that have options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Element {
    File,
    Message,
    Field,
    Oneof,
    ExtensionRange,
    Enum,
    EnumValue,
    Service,
    Method,
}

impl Element {
    /// Returns the number of the field that holds the options.
    pub const fn options_number(self) -> u32 {
        match self {
            Self::File | Self::Field => 8,
            Self::Message => 7,
            Self::Oneof => 2,
            Self::ExtensionRange | Self::Enum | Self::EnumValue | Self::Service => 3,
            Self::Method => 4,
        }
    }

    pub const fn options_type(self) -> &'static str {
        match self {
            Self::File => "google.protobuf.FileOptions",
            Self::Message => "google.protobuf.MessageOptions",
            Self::Field => "google.protobuf.FieldOptions",
            Self::Oneof => "google.protobuf.OneofOptions",
            Self::ExtensionRange => "google.protobuf.ExtensionRangeOptions",
            Self::Enum => "google.protobuf.EnumOptions",
            Self::EnumValue => "google.protobuf.EnumValueOptions",
            Self::Service => "google.protobuf.ServiceOptions",
            Self::Method => "google.protobuf.MethodOptions",
        }
    }

    const fn child(self, number: u32) -> Option<Self> {
        Some(match (self, number) {
            (Self::File, 4) | (Self::Message, 3) => Self::Message,
            (Self::File, 5) | (Self::Message, 4) => Self::Enum,
            (Self::File, 6) => Self::Service,
            (Self::File, 7) | (Self::Message, 2 | 6) => Self::Field,
            (Self::Message, 5) => Self::ExtensionRange,
            (Self::Message, 8) => Self::Oneof,
            (Self::Enum, 2) => Self::EnumValue,
            (Self::Service, 2) => Self::Method,
            _ => return None,
        })
    }
}

#[derive(Default)]
struct Scanner {
    lifted: Vec<Lifted>,
    count: usize,
}

impl Scanner {
    fn scan(
        &mut self,
        element: Element,
        bytes: &[u8],
        depth: usize,
    ) -> Result<Vec<u8>, InvalidSchema> {
        if element == Element::Message && depth > NESTING_MAX {
            let reason = format!("messages are nested more than {NESTING_MAX} levels deep");
            return Err(InvalidSchema(reason));
        }
        let mut out = Vec::new();
        let mut reader = Reader::new(bytes);
        while let Some((tag, item)) = reader.next_field().map_err(not_a_descriptor)? {
            self.count += 1;
            if self.count > FILE_TOKENS_MAX {
                let reason = format!("the descriptor has more than {FILE_TOKENS_MAX} values");
                return Err(InvalidSchema(reason));
            }
            match (tag.wire_type, element.child(tag.number)) {
                (WireType::StartGroup, _) => {}
                _ if element == Element::File && tag.number == SOURCE_CODE_INFO => {}
                (WireType::Delimited, Some(child)) => {
                    let child = self.scan(child, item.bytes(), depth + 1)?;
                    wire::put_bytes(&mut out, tag.number, child);
                }
                (WireType::Delimited, None) if tag.number == element.options_number() => {
                    wire::put_bytes(&mut out, tag.number, self.lift(item.bytes()));
                }
                _ => wire::put_field(&mut out, tag.number, tag.wire_type, item),
            }
        }
        Ok(out)
    }

    /// Sets an options message aside and returns its placeholder.
    fn lift(&mut self, options: &[u8]) -> Vec<u8> {
        let index = Item::Number(self.lifted.len() as u64);
        self.lifted.push(Lifted::Encoded(options.to_vec()));
        let (mut option, mut placeholder) = (Vec::new(), Vec::new());
        wire::put_field(&mut option, POSITIVE_INT_VALUE, WireType::Varint, index);
        wire::put_bytes(&mut placeholder, UNINTERPRETED_OPTION, option);
        placeholder
    }
}
