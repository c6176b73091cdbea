//! The registry's state with its indexes. The trees are persistent, so a clone takes constant time
//! and is not affected by later changes.

pub(super) mod items;

use std::ops::Bound;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};

use super::change::{SchemaChange, SchemaUpdate};
use super::names::{context_of, qualify};
use super::stored::{Guid, Mode, Name, StoredSchema, Version};
use crate::state_codec::{Reader, StateError, Writer};

/// The maximum size of all schemas, versions and configs.
pub const REGISTRY_BYTES_MAX: usize = 128 << 20;
/// The size that a version, a config or a mode counts for, besides its texts.
const ENTRY_BYTES: usize = 128;

/// A subject and a version number.
type VersionKey = (Name, i32);

/// All subjects, schemas, configs and modes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaStore {
    /// The number of changes so far, from which the stamps are taken.
    changes: u64,
    settings_stamp: u64,
    opens_default_ports: bool,
    /// The stamp of each subject that has a version.
    subjects: Map<Name, u64>,
    versions: Map<VersionKey, Version>,
    /// The schemas by context and id.
    schemas: Map<(Name, i32), Arc<StoredSchema>>,
    /// The highest id that each context has ever had.
    last_ids: Map<Name, i32>,
    configs: Map<Name, Arc<str>>,
    modes: Map<Name, Mode>,
    /// The versions that have each context and id.
    by_id: Set<(Name, i32, VersionKey)>,
    /// The contexts and ids that have each GUID.
    by_guid: Set<(Guid, Name, i32)>,
    by_fingerprint: Set<(Name, Guid, i32)>,
    /// Pairs of a version and a version that refers to it.
    referrers: Set<(VersionKey, VersionKey)>,
    bytes: usize,
}

fn first_key() -> VersionKey {
    (Name::default(), i32::MIN)
}

impl SchemaStore {
    /// Returns whether the registry and the gateway listen on their ports by default.
    #[must_use]
    pub const fn opens_default_ports(&self) -> bool {
        self.opens_default_ports
    }

    /// Returns the size that counts against [`REGISTRY_BYTES_MAX`].
    #[must_use]
    pub const fn size_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of subjects, including soft-deleted ones.
    #[must_use]
    pub fn subject_count(&self) -> usize {
        self.subjects.size()
    }

    /// Returns the number of versions, including soft-deleted ones.
    #[must_use]
    pub fn version_count(&self) -> usize {
        self.versions.size()
    }

    /// Iterates in order over the subjects that start with `prefix`.
    pub fn subjects<'a, 'p>(
        &'a self,
        prefix: &'p str,
    ) -> impl Iterator<Item = &'a Name> + use<'a, 'p> {
        let from = self
            .subjects
            .range((Bound::Included(Name::from(prefix)), Bound::Unbounded));
        from.map(|it| it.0)
            .take_while(move |it| it.starts_with(prefix))
    }

    /// Iterates over the contexts that have ever had a schema.
    pub fn contexts(&self) -> impl Iterator<Item = &Name> {
        self.last_ids.keys()
    }

    /// Iterates in order over a subject's versions, including soft-deleted ones.
    pub fn versions(&self, subject: &str) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        let subject = Name::from(subject);
        let range = (Arc::clone(&subject), i32::MIN)..=(subject, i32::MAX);
        self.versions.range(range).map(|it| it.1)
    }

    /// Returns a version, even if it is soft-deleted.
    #[must_use]
    pub fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.versions.get(&(subject.into(), number))
    }

    /// Returns the schema with this id.
    #[must_use]
    pub fn schema(&self, context: &str, id: i32) -> Option<&Arc<StoredSchema>> {
        self.schemas.get(&(context.into(), id))
    }

    /// Returns the highest id that a context has ever had.
    #[must_use]
    pub fn last_id(&self, context: &str) -> i32 {
        self.last_ids.get(context).copied().unwrap_or(0)
    }

    /// Iterates over the subjects and version numbers that have this id.
    pub fn uses(&self, context: &str, id: i32) -> impl Iterator<Item = &VersionKey> + use<'_> {
        let context = Name::from(context);
        let from = self.by_id.range((Arc::clone(&context), id, first_key())..);
        from.take_while(move |it| it.0 == context && it.1 == id)
            .map(|it| &it.2)
    }

    /// Returns whether a version of the subject, even a soft-deleted one, has this id.
    #[must_use]
    pub fn has_id(&self, subject: &str, id: i32) -> bool {
        self.last_version_with(subject, id).is_some()
    }

    /// Returns the number of the last such version.
    #[must_use]
    pub fn last_version_with(&self, subject: &str, id: i32) -> Option<i32> {
        let (context, subject) = (Name::from(context_of(subject)), Name::from(subject));
        let key = |number| (Arc::clone(&context), id, (Arc::clone(&subject), number));
        self.by_id
            .range(key(i32::MIN)..=key(i32::MAX))
            .next_back()
            .map(|it| it.2.1)
    }

    /// Iterates over the contexts and ids of the schemas with this GUID.
    pub fn ids_of(&self, guid: Guid) -> impl Iterator<Item = (&Name, i32)> {
        let from = self.by_guid.range((guid, Name::default(), i32::MIN)..);
        from.take_while(move |it| it.0 == guid)
            .map(|it| (&it.1, it.2))
    }

    /// Iterates over a subject's versions with this fingerprint, newest first.
    pub fn similar(
        &self,
        subject: &str,
        fingerprint: Guid,
    ) -> impl Iterator<Item = &Version> + use<'_> {
        let key = |number| (Name::from(subject), fingerprint, number);
        let found = self.by_fingerprint.range(key(i32::MIN)..=key(i32::MAX));
        found.rev().filter_map(|it| self.version(&it.0, it.2))
    }

    /// Iterates over the versions that refer to a version, each with its subject.
    pub fn referrers(
        &self,
        subject: &str,
        number: i32,
    ) -> impl Iterator<Item = (&Name, &Version)> + use<'_> {
        let key = (Name::from(subject), number);
        let from = self.referrers.range((key.clone(), first_key())..);
        from.take_while(move |it| it.0 == key)
            .filter_map(|it| Some((&it.1.0, self.versions.get(&it.1)?)))
    }

    /// Returns a version that prevents the deletion of the sorted `versions` of a subject.
    /// Soft-deleted schemas are still read by id, so their references cannot be removed.
    #[must_use]
    pub fn blocking_referrer(
        &self,
        subject: &str,
        versions: &[i32],
        is_permanent: bool,
    ) -> Option<(&Name, &Version)> {
        let mut referrers = versions.iter().flat_map(|it| self.referrers(subject, *it));
        referrers.find(|(other, version)| {
            let goes_too = ***other == *subject && versions.binary_search(&version.number).is_ok();
            !goes_too && (is_permanent || !version.is_deleted)
        })
    }

    /// Returns a scope's own config, as JSON.
    #[must_use]
    pub fn config(&self, scope: &str) -> Option<&str> {
        self.configs.get(scope).map(|it| &**it)
    }

    /// Returns a scope's own mode.
    #[must_use]
    pub fn mode(&self, scope: &str) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    /// Iterates over the scopes that have their own config, each with its JSON.
    pub fn configs(&self) -> impl Iterator<Item = (&Name, &Arc<str>)> {
        self.configs.iter()
    }

    /// Iterates over the scopes that have their own mode.
    pub fn modes(&self) -> impl Iterator<Item = (&Name, &Mode)> {
        self.modes.iter()
    }

    /// Returns the update that makes `change` only if its subjects and the settings stay as they
    /// are in this state.
    #[must_use]
    pub fn guarded(&self, change: SchemaChange) -> SchemaUpdate {
        let mut subjects = match &change {
            SchemaChange::Registered {
                subject, schema, ..
            } => {
                let referenced = referenced(subject, schema).map(|it| it.0.to_string());
                referenced.chain([subject.clone()]).collect()
            }
            SchemaChange::Deleted { subject, .. } => vec![subject.clone()],
            _ => Vec::new(),
        };
        subjects.sort_unstable();
        subjects.dedup();
        let guard = |subject: String| (self.stamp(&subject), subject);
        SchemaUpdate {
            settings_stamp: self.settings_stamp,
            guards: subjects
                .into_iter()
                .map(guard)
                .map(|it| (it.1, it.0))
                .collect(),
            change,
        }
    }

    fn stamp(&self, subject: &str) -> u64 {
        self.subjects.get(subject).copied().unwrap_or(0)
    }

    /// Returns whether the registry has space for the change. Only the proposer checks this, so
    /// that releases with different limits still apply the same changes.
    #[must_use]
    pub fn has_space_for(&self, change: &SchemaChange) -> bool {
        self.has_space_within(change, REGISTRY_BYTES_MAX)
    }

    /// Like [`Self::has_space_for`], with a limit of `bytes`.
    #[must_use]
    pub fn has_space_within(&self, change: &SchemaChange, bytes: usize) -> bool {
        let added = match change {
            SchemaChange::Registered {
                subject, schema, ..
            } => subject.len() + schema.size_bytes(),
            SchemaChange::Configured(scope, Some(config)) => scope.len() + config.len(),
            // A full registry must still be able to leave the READONLY mode.
            SchemaChange::ModeSet(scope, Some(_)) if self.mode(scope).is_none() => scope.len(),
            _ => return true,
        };
        self.bytes + ENTRY_BYTES + added <= bytes
    }

    /// Returns whether the update would take effect in this state.
    #[must_use]
    pub fn accepts(&self, update: &SchemaUpdate) -> bool {
        let is_current = update.settings_stamp == self.settings_stamp
            && update
                .guards
                .iter()
                .all(|(subject, stamp)| self.stamp(subject) == *stamp);
        let is_valid = || match &update.change {
            SchemaChange::Registered {
                subject,
                version,
                id,
                schema,
                ..
            } => {
                self.version(subject, *version).is_none()
                    && referenced(subject, schema).all(|it| self.versions.contains_key(&it))
                    && self.id_for(context_of(subject), *id, schema).is_some()
            }
            SchemaChange::Deleted {
                subject,
                versions,
                is_permanent,
            } => {
                versions.is_sorted()
                    && self
                        .blocking_referrer(subject, versions, *is_permanent)
                        .is_none()
            }
            _ => true,
        };
        is_current && is_valid()
    }

    /// Returns the id that a registration gets. Returns `None` if the `imported` id belongs to
    /// another schema, or if the context has no ids left.
    #[must_use]
    pub fn id_for(
        &self,
        context: &str,
        imported: Option<i32>,
        schema: &StoredSchema,
    ) -> Option<i32> {
        let is_same = |id: i32| self.schema(context, id).map(|it| it.is_same(schema));
        if let Some(id) = imported {
            return is_same(id).unwrap_or(true).then_some(id);
        }
        let key = |id| (schema.guid, Name::from(context), id);
        let mut known = self
            .by_guid
            .range(key(i32::MIN)..=key(i32::MAX))
            .map(|it| it.2);
        known
            .find(|id| is_same(*id) == Some(true))
            .or_else(|| self.last_id(context).checked_add(1))
    }

    /// Applies an update. Returns `false` and changes nothing unless the store accepts it.
    pub fn apply(&mut self, update: SchemaUpdate) -> bool {
        if !self.accepts(&update) {
            return false;
        }
        self.changes += 1;
        match update.change {
            SchemaChange::Registered {
                subject,
                version: number,
                id: imported,
                schema,
                timestamp,
            } => {
                let id = self.id_for(context_of(&subject), imported, &schema);
                let id = id.expect("the update was accepted");
                let (subject, fingerprint) = (self.touch(&subject), schema.fingerprint);
                self.insert(
                    &subject,
                    Version {
                        number,
                        id,
                        schema,
                        timestamp,
                        is_deleted: false,
                    },
                );

                // Registering a soft-deleted schema again replaces its old version.
                let is_replaced =
                    |it: &&Version| imported.is_none() && it.is_deleted && it.id == id;
                let replaced = self.similar(&subject, fingerprint).filter(is_replaced);
                for number in replaced.map(|it| it.number).collect::<Vec<_>>() {
                    if self.referrers(&subject, number).next().is_none() {
                        self.remove(&subject, number);
                    }
                }
            }
            SchemaChange::Deleted {
                subject,
                versions,
                is_permanent,
            } => {
                let subject = self.touch(&subject);
                for number in versions {
                    if is_permanent {
                        self.remove(&subject, number);
                    } else if let Some(it) = self.versions.get_mut(&(Arc::clone(&subject), number))
                    {
                        it.is_deleted = true;
                    }
                }
                if self.versions(&subject).next().is_none() {
                    self.subjects.remove_mut(&subject);
                    self.set_config(&subject, None);
                    self.set_mode(&subject, None);
                }
            }
            SchemaChange::Configured(scope, config) => self.set_config(&scope, config.as_deref()),
            SchemaChange::ModeSet(scope, mode) => self.set_mode(&scope, mode),
            SchemaChange::DefaultPortsEnabled => self.opens_default_ports = true,
        }
        true
    }

    /// Renews a subject's stamp, and returns its shared name.
    fn touch(&mut self, subject: &str) -> Name {
        let known = self.subjects.get_key_value(subject);
        let name = known.map_or_else(|| subject.into(), |it| Arc::clone(it.0));
        self.subjects.insert_mut(Arc::clone(&name), self.changes);
        name
    }

    fn context_name(&self, subject: &str) -> Name {
        let known = self.last_ids.get_key_value(context_of(subject));
        known.map_or_else(|| context_of(subject).into(), |it| Arc::clone(it.0))
    }

    fn insert(&mut self, subject: &Name, mut version: Version) {
        let (context, id) = (self.context_name(subject), version.id);
        match self.schemas.get(&(Arc::clone(&context), id)) {
            Some(known) => version.schema = Arc::clone(known),
            None => self.define(&context, id, Arc::clone(&version.schema)),
        }

        let key = (Arc::clone(subject), version.number);
        for target in referenced(subject, &version.schema) {
            self.referrers.insert_mut((target, key.clone()));
        }
        self.by_id.insert_mut((context, id, key.clone()));
        self.by_fingerprint.insert_mut((
            Arc::clone(subject),
            version.schema.fingerprint,
            version.number,
        ));
        self.bytes += ENTRY_BYTES + subject.len();
        self.versions.insert_mut(key, version);
    }

    fn define(&mut self, context: &Name, id: i32, schema: Arc<StoredSchema>) {
        self.bytes += schema.size_bytes();
        self.last_ids
            .insert_mut(Arc::clone(context), self.last_id(context).max(id));
        self.by_guid
            .insert_mut((schema.guid, Arc::clone(context), id));
        self.schemas.insert_mut((Arc::clone(context), id), schema);
    }

    fn remove(&mut self, subject: &Name, number: i32) {
        let (context, key) = (self.context_name(subject), (Arc::clone(subject), number));
        let Some(Version { id, schema, .. }) = self.versions.get(&key).cloned() else {
            return;
        };
        self.versions.remove_mut(&key);
        self.bytes -= ENTRY_BYTES + subject.len();
        self.by_fingerprint
            .remove_mut(&(Arc::clone(subject), schema.fingerprint, number));
        for target in referenced(subject, &schema) {
            self.referrers.remove_mut(&(target, key.clone()));
        }
        self.by_id.remove_mut(&(Arc::clone(&context), id, key));

        if self.uses(&context, id).next().is_none() {
            self.bytes -= schema.size_bytes();
            self.by_guid
                .remove_mut(&(schema.guid, Arc::clone(&context), id));
            self.schemas.remove_mut(&(context, id));
        }
    }

    fn set_config(&mut self, scope: &str, config: Option<&str>) {
        if self.config(scope) == config {
            return;
        }
        let size =
            |config: Option<&str>| config.map_or(0, |it| ENTRY_BYTES + scope.len() + it.len());
        self.bytes = self.bytes + size(config) - size(self.config(scope));
        self.settings_stamp = self.changes;
        match config {
            Some(config) => self.configs.insert_mut(scope.into(), config.into()),
            None => _ = self.configs.remove_mut(scope),
        }
    }

    fn set_mode(&mut self, scope: &str, mode: Option<Mode>) {
        if self.mode(scope) == mode {
            return;
        }
        let size = |mode: Option<Mode>| mode.map_or(0, |_| ENTRY_BYTES + scope.len());
        self.bytes = self.bytes + size(mode) - size(self.mode(scope));
        self.settings_stamp = self.changes;
        match mode {
            Some(mode) => self.modes.insert_mut(scope.into(), mode),
            None => _ = self.modes.remove_mut(scope),
        }
    }

    /// Writes the state without its indexes.
    pub(crate) fn write(&self, out: &mut Writer) {
        out.count(self.last_ids.size());
        for (context, id) in &self.last_ids {
            out.text(context);
            out.i32(*id);
        }
        out.count(self.schemas.size());
        for ((context, id), schema) in &self.schemas {
            out.text(context);
            out.i32(*id);
            schema.write(out);
        }
        out.count(self.subjects.size());
        for (subject, stamp) in &self.subjects {
            out.text(subject);
            out.u64(*stamp);
            out.count(self.versions(subject).count());
            for version in self.versions(subject) {
                out.i32(version.number);
                out.i32(version.id);
                out.i64(version.timestamp);
                out.u8(version.is_deleted.into());
            }
        }
        out.count(self.configs.size());
        for (scope, config) in &self.configs {
            out.text(scope);
            out.text(config);
        }
        out.count(self.modes.size());
        for (scope, mode) in &self.modes {
            out.text(scope);
            out.u8(*mode as u8);
        }
        out.u64(self.changes);
        out.u64(self.settings_stamp);
        out.u8(self.opens_default_ports.into());
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut store = Self::default();
        for _ in 0..from.count(8, "contexts")? {
            let context = from.text("context")?.into();
            store.last_ids.insert_mut(context, from.i32("last id")?);
        }
        for _ in 0..from.count(8, "schemas")? {
            let context = store.last_ids.get_key_value(from.text("context")?);
            let context = Arc::clone(context.ok_or(StateError::Invalid("schema: no context"))?.0);
            store.define(
                &context,
                from.i32("schema id")?,
                StoredSchema::read(from)?.into(),
            );
        }
        for _ in 0..from.count(16, "subjects")? {
            let subject = Name::from(from.text("subject")?);
            store
                .subjects
                .insert_mut(Arc::clone(&subject), from.u64("stamp")?);
            for _ in 0..from.count(17, "versions")? {
                let (number, id) = (from.i32("version")?, from.i32("schema id")?);
                let schema = store.schema(context_of(&subject), id).cloned();
                let version = Version {
                    number,
                    id,
                    schema: schema.ok_or(StateError::Invalid("version: no schema"))?,
                    timestamp: from.i64("timestamp")?,
                    is_deleted: from.u8("deleted flag")? != 0,
                };
                store.insert(&subject, version);
            }
        }
        for _ in 0..from.count(8, "registry configs")? {
            store.set_config(from.text("scope")?, Some(from.text("registry config")?));
        }
        for _ in 0..from.count(5, "registry modes")? {
            store.set_mode(from.text("scope")?, Mode::read(from)?);
        }
        store.changes = from.u64("registry changes")?;
        store.settings_stamp = from.u64("settings stamp")?;
        store.opens_default_ports = from.u8("default ports flag")? != 0;
        Ok(store)
    }
}

/// Iterates over the versions that a subject's schema refers to.
fn referenced<'a>(
    subject: &'a str,
    schema: &'a StoredSchema,
) -> impl Iterator<Item = VersionKey> + 'a {
    let references = schema.references.iter();
    references.map(|it| (qualify(context_of(subject), &it.subject).into(), it.version))
}

#[cfg(test)]
mod tests;
