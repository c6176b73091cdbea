//! Renders the configs of a topic or broker. A topic's configs are edited in their rows.

use maud::{Markup, html};
use ottla_admin_client::configs::humanize;
use ottla_http_server::guard::Access;
use ottla_protocol::messages::describe_configs::DescribeConfigsResourceResult as Entry;
use ottla_state::topic_config::{self, ConfigType, Source, Validator};

use crate::config_input;
use crate::page_request::PageRequest;
use crate::show::{choice, with_code};

const SOURCES: [(Source, &str); 5] = [
    (Source::Topic, "this topic"),
    (Source::DynamicBroker, "a dynamic broker config"),
    (
        Source::DynamicDefaultBroker,
        "a dynamic cluster-wide config",
    ),
    (Source::StaticBroker, "the broker's configuration"),
    (Source::Default, "the default"),
];

/// The words with which a config's documentation says that it has no effect.
const IGNORED: &str = "Accepted but ignored";

/// The topic whose configs can be edited.
pub(super) struct Editing<'a> {
    pub(super) topic: &'a str,
    pub(super) rejected: Option<RejectedEdit<'a>>,
}

/// An edit that is shown again with its error.
pub(super) struct RejectedEdit<'a> {
    pub(super) config: &'a str,
    /// `None` for a reset to the default.
    pub(super) typed: Option<&'a str>,
    pub(super) why: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    Overridden,
    Defaults,
    Ignored,
}

const SECTIONS: [(Section, &str); 3] = [
    (Section::Overridden, "Overridden"),
    (Section::Defaults, "Defaults"),
    (Section::Ignored, "Without effect in Ottla"),
];

fn section_of(entry: &Entry, is_topic: bool) -> Section {
    let is_overridden = if is_topic {
        entry.config_source == Source::Topic.code()
    } else {
        entry.config_source != Source::Default.code()
    };
    if is_overridden {
        Section::Overridden
    } else if is_ignored(entry) {
        Section::Ignored
    } else {
        Section::Defaults
    }
}

fn is_ignored(entry: &Entry) -> bool {
    let documentation = entry.documentation.as_deref();
    documentation.is_some_and(|it| it.contains(IGNORED))
}

pub(super) fn config_table(
    visit: &PageRequest,
    all: &[Entry],
    editing: Option<&Editing>,
) -> Markup {
    let is_found = visit.name_filter();
    let found: Vec<&Entry> = all.iter().filter(|it| is_found(it.name.as_str())).collect();
    let owner = if editing.is_some() { "topic" } else { "broker" };
    let rowless_error = editing
        .and_then(|it| it.rejected.as_ref())
        .filter(|it| found.iter().all(|entry| entry.name.as_str() != it.config));
    html! {
        @if let Some(rejected) = rowless_error { p #problem .problem role="alert" { (rejected.why) } }
        (visit.search_form("Name contains", &html! { input type="hidden" name=(owner) value=(visit.field(owner)); }))
        @if found.is_empty() { p.empty { "No configs found." } }
        div.configs role="region" aria-label="Configs" {
            @for (section, title) in SECTIONS {
                @let entries: Vec<_> = found.iter().filter(|it| section_of(it, editing.is_some()) == section).collect();
                @if !entries.is_empty() {
                    h2 { (title) }
                    table {
                        thead { tr { @for column in ["Config", "Value", "Source", "Description"] { th scope="col" { (column) } } } }
                        tbody { @for entry in entries { (row(visit, entry, editing)) } }
                    }
                }
            }
        }
    }
}

fn row(visit: &PageRequest, entry: &Entry, editing: Option<&Editing>) -> Markup {
    let (name, value) = (entry.name.as_str(), entry.value.as_deref());
    let shown = html! {
        @match value {
            None => span.tag { "not set" },
            Some("") => span.tag { "empty" },
            Some(value) => bdi title=(value) { (readable(name, value)) },
        }
    };
    let overridden = entry.synonyms.get(1);
    html! {
        tr {
            td { code { @for part in name.split_inclusive('.') { (part) wbr; } } }
            td.setting {
                @if let Some(editing) = editing.filter(|_| visit.access == Access::Full) { (editor(visit, entry, editing, &shown)) } @else { (shown) }
            }
            td.source {
                (source(entry.config_source))
                @if let Some(below) = overridden {
                    div { "overrides " (readable(name, below.value.as_deref().unwrap_or_default())) ", from " (source(below.source)) }
                }
            }
            td.description {
                (with_code(entry.documentation.as_deref().unwrap_or_default()))
            }
        }
    }
}

fn editor(visit: &PageRequest, entry: &Entry, editing: &Editing, shown: &Markup) -> Markup {
    let name = entry.name.as_str();
    let rejected = editing.rejected.as_ref().filter(|it| it.config == name);
    let value = entry.value.as_deref().unwrap_or_default();
    let current = config_input::editable(name, value);
    let typed = rejected.and_then(|it| it.typed).unwrap_or(&current);
    let controls = html! {
        @if let Some(options) = options(name).filter(|all| all.contains(&typed)) {
            (choice("New value", "value", options, typed))
        } @else {
            label { "New value" (unit_hint(name)) input name="value" value=(typed) autocomplete="off" spellcheck="false" autofocus[rejected.is_some()]; }
        }
        button.primary { "Save" }
        @if entry.config_source == Source::Topic.code() { button name="unset" { "Reset to default" } }
        @if let Some(rejected) = rejected { p #problem .problem role="alert" { (rejected.why) } }
    };
    html! {
        details.edit open[rejected.is_some()] {
            summary title=(format!("Edit {name}")) { (shown) }
            (visit.form("/topic/configs", &[("topic", editing.topic), ("config", name)], &controls))
        }
    }
}

/// Returns all values of a config that has only a few.
fn options(name: &str) -> Option<&'static [&'static str]> {
    let definition = topic_config::find(name)?;
    match definition.valid {
        Validator::OneOf(options) => Some(options),
        _ if definition.kind == ConfigType::Boolean => Some(&["true", "false"]),
        _ if name == "cleanup.policy" => Some(&["delete", "compact", "compact,delete"]),
        _ => None,
    }
}

fn unit_hint(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("ms") => ", such as 90s, 12h or 7d",
        Some("bytes") => ", such as 512MiB or 1GiB",
        _ => "",
    }
}

fn source(code: i8) -> &'static str {
    let known = SOURCES.iter().find(|(source, _)| source.code() == code);
    known.map_or("elsewhere", |(_, words)| words)
}

/// Formats a value for display: `7d` for 604800000 milliseconds.
pub(super) fn readable(name: &str, value: &str) -> String {
    let is_unlimited = value.parse() == Ok(i64::MAX);
    let plain = if is_unlimited { "unlimited" } else { value };
    humanize(name, value).unwrap_or_else(|| plain.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_without_effect_are_recognized_by_their_documentation() {
        let is_ignored = |name| topic_config::find(name).unwrap().doc.contains(IGNORED);
        assert!(is_ignored("preallocate") && !is_ignored("retention.ms"));
    }
}
