//! The `[tables]` section: where Iceberg tables are stored, and their catalog.

use std::path::PathBuf;

use crate::security::Secret;
use crate::storage::{Storage, StorageLocation};
use crate::value::RawValue;

/// The `[tables]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tables {
    /// The prefix for tables, if it is not `tables/` under `storage.url`.
    pub url: Option<String>,
    /// The memory for writing and merging files.
    pub memory_bytes: u64,
    /// The namespace of the tables in their catalog.
    pub namespace: String,
    /// The URL of an external Iceberg REST catalog.
    pub catalog_url: Option<String>,
    /// The warehouse that the catalog is asked for.
    pub catalog_warehouse: Option<String>,
    /// The CA certificates used to verify the catalog, instead of the system trust store.
    pub catalog_ca: Option<PathBuf>,
    /// A bearer token for the catalog.
    pub catalog_token: Option<Secret>,
    /// An OAuth client's id and secret, separated by a colon.
    pub catalog_credential: Option<Secret>,
    /// The OAuth token endpoint, if it is not the catalog's own.
    pub catalog_oauth_url: Option<String>,
    /// The scope of OAuth tokens.
    pub catalog_scope: String,
}

impl Default for Tables {
    fn default() -> Self {
        Self {
            url: None,
            memory_bytes: 256 << 20,
            namespace: "ottla".to_owned(),
            catalog_url: None,
            catalog_warehouse: None,
            catalog_ca: None,
            catalog_token: None,
            catalog_credential: None,
            catalog_oauth_url: None,
            catalog_scope: "catalog".to_owned(),
        }
    }
}

pub(super) fn url(value: &RawValue<'_>) -> Result<Option<String>, String> {
    let url = value.text_or_empty()?;
    url.as_deref().map(StorageLocation::parse).transpose()?;
    Ok(url.map(|it| it.trim_end_matches('/').to_owned()))
}

pub(super) fn namespace(value: &RawValue<'_>) -> Result<String, String> {
    let name = value.text()?;
    match name
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || it == '_')
    {
        true => Ok(name),
        false => Err(value.must_be("a name of letters, digits and `_`")),
    }
}

impl Tables {
    /// Returns the offending key and a message for each conflict between keys.
    pub(super) fn conflicts(&self, storage: &Storage) -> Vec<(&'static str, String)> {
        let is_within = |inner: &str, outer: &str| {
            format!("{inner}/").starts_with(&format!("{}/", outer.trim_end_matches('/')))
        };
        let urls = self.url.as_deref().zip(storage.url.as_deref());
        let rules = [
            (
                self.url.is_some() && storage.url.is_none(),
                "tables.url",
                "needs storage.url, whose ownership keeps a copy of the cluster from changing the tables",
            ),
            (
                urls.is_some_and(|(ours, theirs)| {
                    is_within(ours, theirs) || is_within(theirs, ours)
                }),
                "tables.url",
                "must not overlap with storage.url: leave it empty to use `tables/` there",
            ),
            (
                self.catalog_token.is_some() && self.catalog_credential.is_some(),
                "tables.catalog_token",
                "cannot be combined with tables.catalog_credential",
            ),
        ];
        let broken = rules.into_iter().filter(|it| it.0);
        broken
            .map(|(_, key, what)| (key, what.to_owned()))
            .collect()
    }
}
