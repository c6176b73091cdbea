//! Checks the store after each change, and the replicas' manifests against it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_base::ids::{PartitionId, Term};
use ottla_bucket::envelope;
use ottla_bucket::memory::Change;
use ottla_bucket::names::{HEAD, ObjectName, page_copy, partition_directory, row_path};
use ottla_state::archive::{ArchiveState, Head, Page, Row};
use prost::Message;
use tokio::time::sleep;

use super::model::{COMPACTED, TIERED};
use super::world::{Shared, World, broker_id, ms, now};
use crate::cluster::schedule::BROKERS;

pub type Objects = BTreeMap<String, Bytes>;

pub fn newest_head(objects: &Objects, id: PartitionId) -> Option<Head> {
    let prefix = format!("{}/{HEAD}", partition_directory(id));
    let (name, object) = objects.range(prefix.clone()..prefix + "~").next_back()?;
    let body = envelope::open(name, object).expect("the store keeps objects intact");
    Some(Head::read(&body).expect("a head can be read"))
}

/// Returns the names of the objects and pages that hold the offsets from `start` on, or the
/// violation. `missing` is the id for an object that does not exist.
fn listed(
    objects: &Objects,
    id: PartitionId,
    rows: &[Row],
    start: i64,
    missing: &str,
) -> Result<BTreeSet<String>, String> {
    let mut rows: Vec<Row> = rows.iter().rev().copied().collect();
    let (mut names, mut end) = (BTreeSet::new(), None::<i64>);
    while let Some(row) = rows.pop() {
        if row.end <= start {
            continue;
        }
        let name = row_path(id, &row);
        let Some(object) = objects.get(&name) else {
            return Err(format!("{missing}: {name} is listed, but does not exist"));
        };
        if row.is_page() {
            let page = Page::decode(object.clone()).map_err(|it| format!("{name}: {it}"))?;
            rows.extend(page.rows.iter().rev());
        } else if end.map_or(row.first > start, |end| row.first != end) {
            return Err(format!(
                "manifest-broken: {name} follows {end:?} in a log that starts at {start}"
            ));
        } else {
            end = Some(row.end);
        }
        names.insert(name);
    }
    Ok(names)
}

/// Returns the objects of a topic that its newest head does not list, except for late arrivals.
pub fn orphans(world: &Shared, topic: &str) -> Vec<String> {
    let id = world.partition(topic).expect("the topic was created");
    let objects = world.plan.store.objects();
    let head = newest_head(&objects, id).unwrap_or_default();
    let kept = listed(&objects, id, &head.manifest.rows, head.log_start, "").unwrap_or_default();
    let late = world.late_objects.borrow();
    let mut names = world.plan.store.names(&partition_directory(id));
    names.retain(|it| {
        !it.contains(HEAD)
            && !kept.contains(it.trim_end_matches(".copy"))
            && !late.contains(it.trim_end_matches(".copy"))
    });
    // Another history could need an earlier leader's page.
    let term = world
        .leader(topic)
        .and_then(|it| it.1.term())
        .map(|it| it.0);
    names.retain(|name| {
        let name = name.trim_end_matches(".copy");
        let Some(ObjectName::Row(by, _)) = name.rsplit('/').next().and_then(ObjectName::parse)
        else {
            return true;
        };
        Some(by.term) == term || !objects.contains_key(&page_copy(name))
    });
    names
}

struct Monitor {
    world: World,
    /// The store after the changes that were checked.
    objects: Objects,
    checked: usize,
    /// The highest offsets that a replica or a head of [`TIERED`] has shown.
    log_start: i64,
    high_watermark: i64,
    last_stable: i64,
    /// The newest revision of the archive that a replica has shown.
    revision: u64,
    /// Each broker's archive at its last check.
    states: [Option<ArchiveState>; BROKERS],
}

/// Checks the store forever. Must start before the first topic is created.
pub async fn watch(world: World) {
    let mut monitor = Monitor {
        objects: world.plan.store.objects(),
        checked: world.plan.store.history(0).len(),
        world,
        log_start: 0,
        high_watermark: 0,
        last_stable: 0,
        revision: 0,
        states: Default::default(),
    };
    loop {
        if let Err(violation) = monitor.look() {
            monitor.world.violated(violation);
        }
        sleep(ms(10)).await;
    }
}

impl Monitor {
    fn look(&mut self) -> Result<(), String> {
        let (world, start) = (self.world.clone(), self.log_start);
        for replica in (0..BROKERS).filter_map(|it| world.replica(TIERED, it)) {
            let marks = replica.watermarks();
            self.log_start = self.log_start.max(replica.log_start().0);
            self.high_watermark = self.high_watermark.max(marks.high_watermark.0);
            self.last_stable = self.last_stable.max(marks.last_stable().0);
        }

        let changes = world.plan.store.history(self.checked);
        self.checked += changes.len();
        for change in &changes {
            if let Err(violation) = self.apply(change) {
                world.violated(violation);
            }
        }
        if !changes.is_empty()
            && let Some(name) = world.plan.store.rewritten().first()
        {
            world.violated(format!("object-changed: {name} has had two contents"));
        }
        if !world.expects_archives.get() {
            return Ok(());
        }
        if self.log_start > start {
            world.model().check_log_start(self.log_start, now());
        }
        if changes.iter().any(|it| it.after.is_none()) {
            self.states = Default::default();
        }
        (0..BROKERS).try_for_each(|broker| self.check_replica(broker))
    }

    fn apply(&mut self, change: &Change) -> Result<(), String> {
        match &change.after {
            Some(bytes) => self.objects.insert(change.name.clone(), bytes.clone()),
            None => self.objects.remove(&change.name),
        };
        let Some((directory, name)) = change.name.rsplit_once('/') else {
            return Ok(());
        };
        let found = [TIERED, COMPACTED].into_iter().find_map(|topic| {
            let id = self.world.partition(topic)?;
            (partition_directory(id) == directory).then_some((topic, id))
        });
        let Some((topic, id)) = found.filter(|_| self.world.expects_archives.get()) else {
            return Ok(());
        };
        if let (Some(ObjectName::Row(author, end)), Some(_)) = (
            ObjectName::parse(name.trim_end_matches(".copy")),
            &change.after,
        ) {
            return self.check_upload(topic, change, Term(author.term), end);
        }

        let Some(head) = newest_head(&self.objects, id) else {
            return Ok(());
        };
        if topic == TIERED {
            self.log_start = self.log_start.max(head.log_start);
        }
        let (rows, start) = (&head.manifest.rows, head.log_start);
        listed(&self.objects, id, rows, start, "head-dangles").map(drop)
    }

    fn check_upload(&self, topic: &str, put: &Change, term: Term, end: i64) -> Result<(), String> {
        let term_of = |broker| self.world.replica(topic, broker)?.term_to_propose();
        let writer = (0..BROKERS).find(|it| Some(broker_id(*it)) == put.broker);
        let leads = writer.and_then(term_of) == Some(term)
            && (0..BROKERS).all(|it| term_of(it) <= Some(term));
        let name = &put.name;
        if !leads || (topic == TIERED && end <= self.log_start) {
            // The writer's watermarks are unknown by now.
            self.world
                .late_objects
                .borrow_mut()
                .insert(name.trim_end_matches(".copy").to_owned());
        } else if topic == TIERED && end > self.high_watermark {
            return Err(format!("upload-uncommitted: {name}"));
        } else if topic == TIERED && end > self.last_stable {
            return Err(format!("upload-unstable: {name}"));
        }
        Ok(())
    }

    fn check_replica(&mut self, broker: usize) -> Result<(), String> {
        let Some(replica) = self.world.replica(TIERED, broker) else {
            return Ok(());
        };
        let state = replica.machine().lock().archive().cloned();
        let Some(state) = state.filter(|_| !replica.is_restoring()) else {
            return Ok(());
        };
        // A follower that has only a snapshot lacks the newest rows.
        let first_file = replica
            .term()
            .map(|_| replica.log().local_log_start_offset());
        let local = state.local_start.max(first_file.map_or(0, |it| it.0));
        let end = state.manifest.end.max(self.log_start);
        if local > end {
            return Err(format!(
                "archive-hole: the archive ends at {end}, and broker {} starts at {local}",
                broker + 1
            ));
        }
        // A lagging follower may list pages that a repair has replaced.
        self.revision = self.revision.max(state.revision);
        let lags = state.revision < self.revision && replica.term().is_none();
        if lags || self.states[broker].as_ref() == Some(&state) {
            return Ok(());
        }
        let rows = &self.states[broker].insert(state).manifest.rows;
        let id = replica.id();
        listed(&self.objects, id, rows, self.log_start, "archive-hole").map(drop)
    }
}
