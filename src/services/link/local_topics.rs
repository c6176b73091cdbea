//! Finds the local topics that keep a link from mirroring their namesakes.

use ottla_base::namespace::local;
use ottla_state::links::Link;
use ottla_state::metadata::ClusterMetadata;

use crate::environment::{Environment, selector};
use crate::error::abridged;

/// Warns of the local topics that would block a mirror. This needs only the metadata.
pub(crate) fn warning(
    environment: &Environment,
    link: &Link,
    is_wanted: impl Fn(&str) -> bool,
) -> Option<String> {
    let mut names = environment.read(|it| {
        Vec::from_iter(
            it.topics_in(&link.namespace, "")
                .map(|it| local(&it.name).to_owned()),
        )
    });
    names.retain(|it| is_wanted(it));
    let names = abridged(list(environment, link, names)?).join(", ");
    Some(format!(
        "these local topics match the link but are not its mirrors, so if the source has them too, its records are missing here: {names}"
    ))
}

/// Returns the names that the link selects and has no mirror of, if there are any.
fn list(environment: &Environment, link: &Link, mut names: Vec<String>) -> Option<Vec<String>> {
    environment.read(|it| names.retain(|name| !is_mirror(it, link, name)));
    if !names.is_empty() {
        let is_selected = selector(link).ok()?;
        names.retain(|it| is_selected(it.as_str()));
    }
    (!names.is_empty()).then_some(names)
}

fn is_mirror(metadata: &ClusterMetadata, link: &Link, name: &str) -> bool {
    metadata
        .topic(&link.stored(name))
        .and_then(|it| metadata.links().mirror(it.id))
        .is_some_and(|it| it.link == link.name)
}
