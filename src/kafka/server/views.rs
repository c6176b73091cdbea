//! The parsed filters of the views that this broker has served, and their hidden records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use ottla_base::ids::TopicId;
use ottla_base::sync::Mutex;
use ottla_schema::filter::Filter;
use ottla_state::tenants::View;

pub(crate) struct ViewState {
    pub(crate) view: Arc<View>,
    /// `None` if the view shows every record.
    pub(crate) filter: Option<Filter>,
    pub(crate) hidden_records: AtomicU64,
}

#[derive(Default)]
pub(crate) struct ViewStates(Mutex<BTreeMap<TopicId, Arc<ViewState>>>);

impl ViewStates {
    pub(crate) fn get(&self, view: &Arc<View>) -> Result<Arc<ViewState>, String> {
        if let Some(state) = self.0.lock().get(&view.id) {
            return Ok(Arc::clone(state));
        }
        let filter = Some(view.filter.as_str()).filter(|it| !it.is_empty());
        let state = ViewState {
            view: Arc::clone(view),
            filter: filter.map(Filter::parse).transpose()?,
            hidden_records: 0.into(),
        };
        Ok(Arc::clone(
            self.0.lock().entry(view.id).or_insert(state.into()),
        ))
    }

    /// Returns whether any state is left.
    pub(crate) fn forget_deleted(&self, exists: impl Fn(TopicId) -> bool) -> bool {
        let mut deleted = Vec::from_iter(self.0.lock().keys().copied());
        deleted.retain(|it| !exists(*it));
        let mut states = self.0.lock();
        deleted.iter().for_each(|it| drop(states.remove(it)));
        !states.is_empty()
    }

    pub(crate) fn hidden_records(&self, view: TopicId) -> u64 {
        self.0
            .lock()
            .get(&view)
            .map_or(0, |it| it.hidden_records.load(Relaxed))
    }
}
