//! The files that a schema can import without a reference.
//!
//! prost-reflect supplies `google/protobuf/*`. The others are minimal definitions with the same
//! names, numbers and types as the originals.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost_reflect::DescriptorPool;

use super::descriptor::parse_descriptor;
use super::link::link;
use super::source::parse_source;
use super::tree::File;
use super::types::Types;
use crate::common::Strictness;

pub(super) const CONFLUENT_META: &str = "confluent/meta.proto";
/// Linked only if nothing else works, because stored schemas were resolved without it.
pub(super) const LOCALIZED_TEXT: &str = "google/type/localized_text.proto";
const DESCRIPTOR: &str = "google/protobuf/descriptor.proto";

/// The built-in files by import path. A unit test checks that none fails to parse.
pub(super) static FILES: LazyLock<BTreeMap<String, File>> = LazyLock::new(|| {
    let mut files = BTreeMap::new();
    for file in DescriptorPool::global().files() {
        if let Ok(tree) = parse_descriptor(&file.encode_to_vec()) {
            files.insert(file.name().to_owned(), tree);
        }
    }
    files.retain(|path, _| path.starts_with("google/protobuf/"));

    for section in include_str!("builtin.txt").split("\n// File: ").skip(1) {
        let (path, text) = section.split_once('\n').unwrap_or_default();
        if let Ok(tree) = parse_source(&format!("syntax = \"proto3\";{text}")) {
            files.insert(path.to_owned(), tree);
        }
    }
    files
});

/// The types of `descriptor.proto`, which define the standard options of every schema.
pub(super) static DESCRIPTOR_TYPES: LazyLock<Types> = LazyLock::new(|| {
    let file = FILES.get(DESCRIPTOR);
    let linked = file.and_then(|it| link(&[(DESCRIPTOR, it)], Strictness::Lenient).ok());
    linked.map(|it| it.types).unwrap_or_default()
});
