//! Reads a schema's files in either form and links them with the built-in files that they need.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;

use super::builtin;
use super::descriptor::{not_a_descriptor, parse_descriptor};
use super::limits::DEPENDENCY_TOKENS_MAX;
use super::link::{Linked, NamedFile, link};
use super::source::parse_source;
use super::tree::File;
use crate::common::{Dependency, InvalidSchema, Strictness, excerpt};

/// Returns whether `text` is base64. Source that declares anything has a `;` or a `{`.
pub(super) fn is_base64(text: &str) -> bool {
    let text = text.trim_ascii();
    let is_part = |it: u8| it.is_ascii_alphanumeric() || b"+/=".contains(&it);
    !text.is_empty() && !text.starts_with("//") && text.bytes().all(is_part)
}

pub(super) fn parse_file(text: &str) -> Result<File, InvalidSchema> {
    if !is_base64(text) {
        return parse_source(text);
    }
    let bytes = STANDARD_PAD_INDIFFERENT.decode(text.trim_ascii());
    parse_descriptor(&bytes.map_err(not_a_descriptor)?)
}

/// The parsed dependencies of a schema.
pub(super) struct Dependencies<'a>(Vec<(&'a str, File)>);

impl<'a> Dependencies<'a> {
    pub fn parse(dependencies: &[Dependency<'a>]) -> Result<Self, InvalidSchema> {
        let (mut files, mut names, mut tokens) = (Vec::new(), BTreeSet::new(), 0);
        for Dependency { name, text } in dependencies.iter().filter(|it| names.insert(it.name)) {
            let file = parse_file(text)
                .map_err(|error| InvalidSchema(format!("in {:?}: {error}", excerpt(name))))?;
            tokens += file.tokens;
            if tokens > DEPENDENCY_TOKENS_MAX {
                return Err(InvalidSchema(format!(
                    "the referenced schemas have more than {DEPENDENCY_TOKENS_MAX} tokens"
                )));
            }
            files.push((*name, file));
        }
        Ok(Self(files))
    }

    /// Links `main`, whose text is `text`.
    pub fn link(
        &self,
        main: &File,
        text: &str,
        strictness: Strictness,
    ) -> Result<Linked, InvalidSchema> {
        // Confluent resolves built-in names without an import, and its `field_meta` option is often
        // used that way. The other built-in files are only added if a type is missing.
        let uses_meta = text.contains("confluent") && text.contains("_meta");
        let meta = uses_meta.then_some(builtin::CONFLUENT_META);
        let link_without = |excluded| {
            link(&self.files(main, meta, excluded), strictness).or_else(|_| {
                let all = builtin::FILES.keys().map(String::as_str);
                link(&self.files(main, all, excluded), strictness)
            })
        };
        link_without(Some(builtin::LOCALIZED_TEXT)).or_else(|_| link_without(None))
    }

    /// Returns `main`, the dependencies, and the built-in files that are imported or in `wanted`.
    fn files<'b>(
        &'b self,
        main: &'b File,
        wanted: impl IntoIterator<Item = &'b str>,
        excluded: Option<&'b str>,
    ) -> Vec<NamedFile<'b>> {
        let imports = |file: &'b File| file.imports.iter().map(|it| it.path.as_str());
        let mut files = vec![("", main)];
        files.extend(self.0.iter().map(|(name, file)| (*name, file)));
        let mut names: BTreeSet<&str> = self.0.iter().map(|it| it.0).chain(excluded).collect();

        let mut pending: Vec<&str> = wanted.into_iter().collect();
        pending.extend(files.iter().flat_map(|it| imports(it.1)));
        while let Some(path) = pending.pop() {
            if names.insert(path)
                && let Some(file) = builtin::FILES.get(path)
            {
                files.push((path, file));
                pending.extend(imports(file));
            }
        }
        files
    }
}
