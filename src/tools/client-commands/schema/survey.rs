//! Checks whether Ottla can parse the schemas of another registry, without importing them.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::registry::{RegisteredSchema, Registry, RegistryError};
use ottla_admin_client::schema_import::catalog::{Catalog, VersionKey, key_of, referenced};
use ottla_admin_client::schema_import::download;
use ottla_schema::{Dependency, InvalidSchema, Schema, Strictness};

pub(crate) struct Survey {
    pub(crate) versions: usize,
    /// The total size of the distinct schema texts.
    pub(crate) bytes: usize,
    /// The versions that cannot be parsed, each with the reason.
    pub(crate) invalid: Vec<String>,
}

pub(crate) async fn survey(registry: &mut dyn Registry) -> Result<Survey, RegistryError> {
    let catalog = download::catalog(registry).await?;
    let versions = || catalog.versions.values();
    let texts: BTreeSet<&str> = versions().map(|it| it.schema.as_str()).collect();
    let invalid = versions().filter_map(|it| {
        let error = parse(&catalog, it).err()?;
        Some(format!("{} version {} ({error})", it.subject, it.version))
    });
    Ok(Survey {
        versions: catalog.versions.len(),
        bytes: texts.iter().map(|text| text.len()).sum(),
        invalid: invalid.collect(),
    })
}

fn parse(catalog: &Catalog, version: &RegisteredSchema) -> Result<Schema, InvalidSchema> {
    let ordered = catalog.in_reference_order([version]);
    let mut names: BTreeMap<VersionKey, BTreeSet<&str>> = BTreeMap::new();
    for referrer in &ordered {
        for (key, reference) in referenced(referrer).zip(referrer.references.iter().flatten()) {
            names.entry(key).or_default().insert(&reference.name);
        }
    }

    let mut dependencies = Vec::new();
    for dependency in &ordered {
        let text = dependency.schema.as_str();
        let names = names.remove(&key_of(dependency)).unwrap_or_default();
        dependencies.extend(names.into_iter().map(|name| Dependency { name, text }));
    }
    Schema::parse(
        version.schema_type(),
        &version.schema,
        &dependencies,
        Strictness::Lenient,
    )
}
