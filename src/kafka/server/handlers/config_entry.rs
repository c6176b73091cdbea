//! Builds the DescribeConfigs entry of a config that has a definition.

use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use ottla_state::topic_config::{Definition, Source};

/// The optional details that the client requested for each config entry.
#[derive(Clone, Copy)]
pub(super) struct IncludeOptions {
    pub(super) synonyms: bool,
    pub(super) documentation: bool,
}

pub(super) fn synonym(name: &str, value: &str, source: i8) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym {
        name: name.into(),
        value: Some(value.trim().into()),
        source,
    }
}

pub(super) fn default_synonym(name: &str, value: &str) -> DescribeConfigsSynonym {
    synonym(name, value, Source::Default.code())
}

/// Returns the entry whose value is that of the first of `synonyms`, which must not be empty.
pub(super) fn entry_of(
    definition: &Definition,
    synonyms: Vec<DescribeConfigsSynonym>,
    detail: IncludeOptions,
) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        name: definition.name.into(),
        value: synonyms[0].value.clone(),
        config_source: synonyms[0].source,
        synonyms: if detail.synonyms {
            synonyms
        } else {
            Vec::new()
        },
        config_type: definition.kind.code(),
        documentation: detail.documentation.then(|| definition.doc.into()),
        ..Default::default()
    }
}
