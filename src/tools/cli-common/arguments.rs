//! Lenient parsing of the keywords, paths and negative numbers of all arguments. Other arguments
//! select a parser of `ottla_notation::value`.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::builder::{EnumValueParser, PathBufValueParser, PossibleValue, TypedValueParser};
use clap::{Arg, ValueEnum};
use clap_complete::Shell;
use ottla_config::lenient;

/// The output format of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable output.
    #[default]
    Table,
    /// Machine-readable output with stable keys.
    Json,
}

/// Enables lenient value parsing for an argument.
pub fn with_lenient_parsing(argument: Arg) -> Arg {
    // Let the argument's own parser accept or reject `-1`. By default, clap would report an unknown
    // flag.
    let argument = match argument.is_allow_hyphen_values_set() {
        true => argument,
        false => argument.allow_negative_numbers(true),
    };
    match argument.get_value_parser().type_id() {
        path if path == TypeId::of::<PathBuf>() => {
            let home = || std::env::var_os("HOME").map(PathBuf::from);
            argument.value_parser(
                PathBufValueParser::new().map(move |path| normalize_path(&path, home().as_deref())),
            )
        }
        format if format == TypeId::of::<Format>() => {
            argument.value_parser(KeywordParser(EnumValueParser::<Format>::new()))
        }
        shell if shell == TypeId::of::<Shell>() => {
            argument.value_parser(KeywordParser(EnumValueParser::<Shell>::new()))
        }
        _ => argument,
    }
}

/// Returns a parser for the variants of an enum that ignores case, quotes and whitespace.
pub fn keyword<T: ValueEnum + Clone + Send + Sync + 'static>() -> impl TypedValueParser<Value = T> {
    KeywordParser(EnumValueParser::new())
}

/// A case-insensitive parser for a fixed set of keywords.
#[derive(Clone)]
struct KeywordParser<T: ValueEnum + Clone + Send + Sync + 'static>(EnumValueParser<T>);

impl<T: ValueEnum + Clone + Send + Sync + 'static> TypedValueParser for KeywordParser<T> {
    type Value = T;

    fn parse_ref(
        &self,
        command: &clap::Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<T, clap::Error> {
        let word = value
            .to_str()
            .map(|text| lenient::unquoted(text).to_lowercase());
        self.0
            .parse_ref(command, argument, word.as_deref().map_or(value, OsStr::new))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

/// Strips quotes and spaces around a path, and expands a leading `~` to the home directory.
///
/// Shells expand `~` only at the start of a word. A path that exists exactly as typed is returned
/// unchanged.
pub fn normalize_path(path: &Path, home: Option<&Path>) -> PathBuf {
    let Some(text) = path.to_str().filter(|_| !path.exists()) else {
        return path.into();
    };
    let text = lenient::unquoted(text);
    let below_home = text
        .strip_prefix('~')
        .filter(|rest| rest.is_empty() || rest.starts_with('/'));
    match (below_home, home) {
        (Some(rest), Some(home)) => home.join(rest.trim_start_matches('/')),
        _ if text.is_empty() => path.into(),
        _ => text.into(),
    }
}

/// Describes the first confusable character in the arguments, such as a no-break space, and the
/// argument that contains it.
pub fn lookalike(arguments: &[OsString]) -> Option<String> {
    let mut texts = arguments.iter().filter_map(|argument| argument.to_str());
    texts.find_map(|text| {
        lenient::describe_confusable(text).map(|cause| format!("in `{text}`, {cause}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookalike_character_in_an_argument_is_reported_with_its_column() {
        let arguments =
            ["ottla", "topic", "create", "a", "--partitions\u{a0}3"].map(OsString::from);
        let told = lookalike(&arguments).unwrap();
        assert_eq!(
            told,
            "in `--partitions\u{a0}3`, column 13 is a no-break space: type a space"
        );
        assert_eq!(lookalike(&arguments[..4]), None);
    }
}
