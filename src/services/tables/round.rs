//! One round of a committer: it loads the table, commits the leaders' exports, and does what
//! maintenance is due. It keeps nothing of the table between rounds, so any broker can run the next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use ottla_admin_client::tables::TableState;
use ottla_base::ids::BrokerId;
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::tables::TableChange;
use tokio::time::Instant;

use crate::catalog::Loaded;
use crate::columns::Columns;
use crate::commit::{Change, Committed, Removed};
use crate::envelope;
use crate::environment::{Environment, View};
use crate::error::{Error, Result};
use crate::iceberg::metadata::Metadata;
use crate::maintenance::{self, merge, snapshots};
use crate::messages::{Assignment, Check, Exported, Poll, Request, Stop, Verdict};
use crate::peers;
use crate::progress::{Identity, Progress};
use crate::runtime::Runtime;
use crate::standing::{self, REBUILD, Standing};
use crate::totals::Totals;

/// The committer gives up on an export that takes no step for this long. One step is an upload.
const STEP_TIME_MAX: Duration = Duration::from_secs(200);

#[derive(Default)]
pub(crate) struct Next {
    pub(crate) has_more: bool,
    /// The time until snapshots expire.
    pub(crate) maintenance: Option<Duration>,
    /// A failure that has not kept the other partitions from being committed.
    pub(crate) problem: Option<Error>,
}

pub(crate) struct Round<'a> {
    environment: &'a Arc<Environment>,
    view: &'a View,
    runtime: &'a Runtime,
    next: Next,
}

/// Fails unless the topic can add to a table that has this progress.
pub(crate) fn check_topic(
    environment: &Environment,
    view: &View,
    progress: Option<&Progress>,
) -> Result<()> {
    let stop = |state, why: &str| Err(Error::stopped(state, format!("{why}. {REBUILD}")));
    let is_local = environment.warehouse.owner.is_none();
    if view.is_recreated {
        stop(
            TableState::TopicRecreated,
            "the table has the records of an earlier topic with this name",
        )
    } else if !view.is_active() {
        Ok(())
    } else if progress.is_some_and(|it| it.identity.is_append == view.is_compacted) {
        stop(
            TableState::PolicyChanged,
            "the topic's cleanup.policy has gained or lost `compact`",
        )
    } else if is_local
        && environment
            .context
            .controller
            .read(ClusterMetadata::broker_count)
            > 1
    {
        Err(Error::failed(
            "the tables of a cluster need an object store: set storage.url on every broker, and run `ottla table rebuild`",
        ))
    } else if view.is_mirror {
        Err(Error::failed(
            "the topic has become a mirror, so the table waits until it is promoted",
        ))
    } else {
        Ok(())
    }
}

pub(crate) fn check_verdicts(verdicts: &BTreeMap<i32, Verdict>) -> Result<()> {
    let stops = verdicts
        .iter()
        .find_map(|(partition, verdict)| match verdict {
            Verdict::Stops(stop) => Some((partition, stop)),
            _ => None,
        });
    let Some((partition, stop)) = stops else {
        return Ok(());
    };
    let (state, why) = match stop {
        Stop::Diverged => (
            TableState::Diverged,
            "has lost records that the table has, so its offsets may be reused",
        ),
        Stop::Behind => (TableState::Changed, "has seen a later version of the table"),
        Stop::Compacted => (
            TableState::PolicyChanged,
            "was compacted before the table had its records",
        ),
    };
    Err(Error::stopped(
        state,
        format!("partition {partition} {why}. Copy the rows that you need. {REBUILD}"),
    ))
}

impl<'a> Round<'a> {
    pub(crate) async fn run(
        environment: &'a Arc<Environment>,
        view: &'a View,
        runtime: &'a Runtime,
        exports: bool,
    ) -> Result<Next> {
        let _turn = runtime.turn.lock().await;
        let _share = match view.is_compacted {
            true => Some(environment.rewrite_rounds.acquire().await),
            false => None,
        };
        let _permit = environment.rounds.acquire().await;
        let mut round = Self {
            environment,
            view,
            runtime,
            next: Next::default(),
        };
        if view.table.is_dropping {
            return Box::pin(maintenance::drop_table(environment, view))
                .await
                .map(|()| round.next);
        }
        let Some((mut loaded, progress)) = Box::pin(round.open()).await? else {
            return Ok(round.next);
        };
        round.note(&loaded, &progress);
        if !exports && view.is_active() {
            let verdicts = peers::check(environment, view, &progress.positions, Check::Judge).await;
            round.continues(&verdicts, &progress).await?;
        }
        if exports && runtime.has_wasted_files.load(Ordering::SeqCst) {
            match Box::pin(round.probe(&loaded, &progress)).await? {
                Some(probed) => loaded = probed,
                None => {
                    return Ok(Next {
                        has_more: true,
                        ..round.next
                    });
                }
            }
        }
        if exports
            && view.is_active()
            && let Some(committed) = Box::pin(round.export(&loaded, progress)).await?
        {
            round.note(&committed.loaded, &committed.progress);
            peers::check(
                environment,
                view,
                &committed.progress.positions,
                Check::Record,
            )
            .await;
            loaded = committed.loaded.clone();
            let merged = Box::pin(merge::run(environment, view, committed)).await;
            if let Some(merged) = round.or_report(merged).flatten() {
                round.note(&merged.loaded, &merged.progress);
                loaded = merged.loaded;
            }
        } else {
            environment.publish(&view.name, &loaded).await?;
        }
        if view.config.is_maintained {
            let expired = Box::pin(snapshots::maintain(environment, view, loaded)).await;
            round.next.maintenance = round.or_report(expired).flatten();
        }
        Ok(round.next)
    }

    fn or_report<T>(&mut self, outcome: Result<T>) -> Option<T> {
        outcome
            .map_err(|it| self.next.problem.get_or_insert(it))
            .ok()
    }

    fn note(&self, loaded: &Loaded, progress: &Progress) {
        let totals = Some(Totals::of(loaded, progress));
        self.runtime.report.lock().get_or_insert_default().totals = totals;
    }

    /// Loads the table, and first creates or empties it if the controller says so.
    async fn open(&mut self) -> Result<Option<(Loaded, Progress)>> {
        let (environment, view, name) = (self.environment, self.view, &self.view.name);
        check_topic(environment, view, None)?;
        let (loaded, identity) = (environment.load(name).await?, environment.identity(view));
        let metadata = loaded.as_ref().map(|it| &it.metadata);
        let standing = standing::judge(
            metadata,
            &view.table,
            &identity,
            &environment.warehouse.location(name),
        );
        // The table may be newer than this broker's metadata.
        if !matches!(standing, Ok(Standing::Current(_))) {
            environment.catch_up().await?;
            if environment.view(name).as_ref() != Some(view) {
                return Ok(None);
            }
        }
        let opened = match (standing?, loaded) {
            (Standing::Current(progress), Some(loaded)) => Some((loaded, progress)),
            _ if !view.is_active() => return Ok(None),
            (Standing::Replaceable(earlier), Some(loaded)) => {
                let change = maintenance::emptying(identity, earlier)?;
                let committed = environment.commit(name, loaded, &change).await?;
                committed.map(|it| (it.loaded, it.progress))
            }
            _ => match environment
                .create(name, self.first_metadata(identity)?)
                .await?
            {
                Some(loaded) => Some(Progress::read(&loaded.metadata)?).map(|it| (loaded, it)),
                None if environment.load(name).await?.is_some() => None,
                None => {
                    return Err(Error::failed(
                        "the catalog has something else with this name, such as a view",
                    ));
                }
            },
        };
        let Some((loaded, progress)) = opened else {
            self.next.has_more = true;
            return Ok(None);
        };
        if !view.table.is_created {
            let created = Record::Table(TableChange::Created(name.clone(), view.table.since));
            environment.change(&|_| vec![created.clone()]).await?;
        }
        check_topic(environment, view, Some(&progress)).map(|()| Some((loaded, progress)))
    }

    fn first_metadata(&self, identity: Identity) -> Result<Metadata> {
        let (environment, columns) = (
            self.environment,
            envelope::add_to(&Columns::default())?.columns,
        );
        let random = u128::from(environment.random()) << 64 | u128::from(environment.random());
        let uuid = uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid();
        let (schema, last_id) = (columns.to_schema(0), columns.last_id);
        let progress = Progress {
            identity,
            round: 0,
            positions: BTreeMap::new(),
            columns,
        };
        let location = environment.warehouse.location(&self.view.name);
        let mut metadata = Metadata::new(
            uuid.to_string(),
            location,
            schema,
            last_id,
            progress.partition_column(),
        );
        metadata.properties = progress.to_properties();
        Ok(metadata)
    }

    /// Tests whether a commit could succeed, so that a table does not upload its backlog on every retry.
    async fn probe(&self, loaded: &Loaded, progress: &Progress) -> Result<Option<Loaded>> {
        let (environment, view) = (self.environment, self.view);
        let verdicts = peers::check(environment, view, &progress.positions, Check::Judge).await;
        if !self.continues(&verdicts, progress).await? {
            return Ok(None);
        }
        let probed = environment
            .update(&view.name, loaded, vec![snapshots::sweep_due()])
            .await?;
        let is_same = |it: &Loaded| {
            Progress::read(&it.metadata).as_ref() == Ok(progress) && progress.is_in(&it.metadata)
        };
        Ok(probed.filter(is_same))
    }

    /// Fails if the table must stop. Returns false if another committer has made the verdicts obsolete.
    async fn continues(
        &self,
        verdicts: &BTreeMap<i32, Verdict>,
        progress: &Progress,
    ) -> Result<bool> {
        let Err(stop) = check_verdicts(verdicts) else {
            return Ok(true);
        };
        let current = self.environment.reload(&self.view.name).await?;
        match Progress::read(&current.metadata)?.round == progress.round {
            true => Err(stop),
            false => Ok(false),
        }
    }

    /// Collects the exports and commits them. Returns `None` if nothing was committed.
    async fn export(
        &mut self,
        loaded: &Loaded,
        mut progress: Progress,
    ) -> Result<Option<Committed>> {
        let (environment, view) = (self.environment, self.view);
        let assignment = |positions| Assignment {
            attempt: environment.random(),
            round: progress.round + 1,
            location: environment.warehouse.location(&view.name),
            uuid: loaded.metadata.table_uuid.clone(),
            is_append: progress.identity.is_append,
            schema_id: loaded.metadata.current_schema_id,
            columns: progress.columns.clone(),
            positions,
        };
        let leaders = peers::by_leader(environment, view, &progress.positions).into_iter();
        let exports =
            join_all(Vec::from_iter(leaders.map(|(broker, positions)| {
                self.ask(broker, assignment(positions))
            })))
            .await;

        let (mut all, mut verdicts) = (Exported::default(), BTreeMap::new());
        for exported in exports {
            let Some(exported) = self.or_report(exported) else {
                continue;
            };
            all.files.extend(exported.files);
            all.positions.extend(exported.positions);
            verdicts.extend(exported.verdicts);
            // The proposals have the same base, so only one applies. The others are made again.
            all.proposal = all.proposal.or(exported.proposal);
            all.last_error = exported.last_error.or(all.last_error);
            self.next.has_more |= exported.has_more;
            self.next.problem = self.next.problem.take().or(exported.problem);
        }
        let has_wasted_files = &self.runtime.has_wasted_files;
        has_wasted_files.store(!all.files.is_empty(), Ordering::SeqCst);
        if !self.continues(&verdicts, &progress).await? {
            self.next.has_more = true;
            return Ok(None);
        }
        if all.positions.is_empty() && all.proposal.is_none() {
            self.next.has_more = false;
            return Ok(None);
        }
        if let Some(error) = all.last_error {
            self.runtime
                .report
                .lock()
                .get_or_insert_default()
                .last_error = Some(error);
        }

        self.next.has_more |= all.proposal.is_some();
        let (operation, removed) = match progress.identity.is_append {
            true => ("append", Removed::Files(BTreeSet::new(), None)),
            false => (
                "overwrite",
                Removed::Partitions(all.positions.keys().copied().collect()),
            ),
        };
        progress.positions.extend(all.positions);
        progress.columns = all.proposal.unwrap_or(progress.columns);
        let change = Change {
            operation,
            added: all.files,
            removed,
            progress,
        };
        let committed = environment
            .commit(&view.name, loaded.clone(), &change)
            .await?;
        self.next.has_more |= committed.is_none();
        has_wasted_files.fetch_and(committed.is_none(), Ordering::SeqCst);
        Ok(committed)
    }

    async fn ask(&self, broker: BrokerId, assignment: Assignment) -> Result<Box<Exported>> {
        let (mut steps, mut stepped) = (0, Instant::now());
        while stepped.elapsed() < STEP_TIME_MAX {
            match peers::call(
                self.environment,
                broker,
                self.view,
                Request::Export(assignment.clone().into()),
            )
            .await?
            {
                Poll::Done(exported) => return Ok(exported),
                Poll::Running(now) if now == 0 || now != steps => {
                    (steps, stepped) = (now, Instant::now())
                }
                Poll::Running(_) => {}
            }
        }
        Err(Error::failed(format!(
            "the export on broker {broker} makes no progress"
        )))
    }
}
