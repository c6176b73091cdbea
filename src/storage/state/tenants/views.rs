//! The views of all tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ottla_base::ids::TopicId;

use crate::state_codec::{Reader, StateError, Writer};

/// A read-only topic that shows those records of its source that match a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The id that clients see as its topic id.
    pub id: TopicId,
    /// Its stored name.
    pub name: String,
    /// The id of its source.
    pub source: TopicId,
    /// The stored name of its source.
    pub source_name: String,
    /// Its filter, which is empty if it shows every record.
    pub filter: String,
    /// Whether the filter treats all records of a key alike.
    pub is_by_key: bool,
    /// Whether the filter tests keys or values, which a schema may have to decode.
    pub decodes: bool,
    /// Whether its tenant has yet to accept it. Until then it has no name there.
    pub is_offered: bool,
    /// The principal who needs Read on the source, and its address. `None` for a super user.
    pub creator: Option<(String, std::net::IpAddr)>,
}

impl View {
    pub(super) fn write(&self, out: &mut Writer) {
        out.raw(&self.id.0);
        out.raw(&self.source.0);
        [&self.name, &self.source_name, &self.filter]
            .into_iter()
            .for_each(|it| out.text(it));
        out.raw(
            &[
                self.is_by_key,
                self.decodes,
                self.is_offered,
                self.creator.is_some(),
            ]
            .map(u8::from),
        );
        if let Some((principal, address)) = &self.creator {
            out.text(principal);
            out.text(&address.to_string());
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut view = Self {
            id: TopicId(from.array("view id")?),
            source: TopicId(from.array("source id")?),
            name: from.text("view")?.to_owned(),
            source_name: from.text("source")?.to_owned(),
            filter: from.text("filter")?.to_owned(),
            is_by_key: from.u8("key filter flag")? != 0,
            decodes: from.u8("decoding flag")? != 0,
            is_offered: from.u8("offer flag")? != 0,
            creator: None,
        };
        if from.u8("creator presence flag")? != 0 {
            let (principal, address) = (from.text("principal")?, from.text("address")?);
            let address = address
                .parse()
                .map_err(|_| StateError::Invalid("address"))?;
            view.creator = Some((principal.to_owned(), address));
        }
        Ok(view)
    }
}

/// The views and offers, with an index of the views' names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Views {
    by_id: BTreeMap<TopicId, Arc<View>>,
    by_name: BTreeMap<String, Arc<View>>,
    by_source: BTreeSet<(TopicId, TopicId)>,
}

impl Views {
    /// Returns the view with this stored name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Arc<View>> {
        self.by_name.get(name)
    }

    /// Returns the view with this id, unless it is only offered.
    #[must_use]
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<View>> {
        self.by_id.get(&id).filter(|it| !it.is_offered)
    }

    /// Iterates over the views and the offers.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<View>> {
        self.by_id.values()
    }

    /// Iterates over the views in the order of their names, starting at `name`.
    pub fn from<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<View>> + use<'a> {
        let range = (Bound::Included(name), Bound::Unbounded);
        self.by_name.range::<str, _>(range).map(|it| it.1)
    }

    /// Iterates over the views and offers of a topic.
    pub fn of_source(&self, topic: TopicId) -> impl Iterator<Item = &Arc<View>> {
        let from = self.by_source.range((topic, TopicId::ZERO)..);
        from.take_while(move |it| it.0 == topic)
            .map(|it| &self.by_id[&it.1])
    }

    pub(crate) fn name_of(&self, id: TopicId) -> Option<&String> {
        self.by_id.get(&id).map(|it| &it.name)
    }

    pub(super) fn insert(&mut self, view: Arc<View>) {
        self.remove(view.id);
        if !view.is_offered {
            self.by_name.insert(view.name.clone(), Arc::clone(&view));
        }
        self.by_source.insert((view.source, view.id));
        self.by_id.insert(view.id, view);
    }

    pub(super) fn remove(&mut self, id: TopicId) {
        let Some(view) = self.by_id.remove(&id) else {
            return;
        };
        self.by_source.remove(&(view.source, id));
        if !view.is_offered {
            self.by_name.remove(&view.name);
        }
    }
}
