//! The controller leader's tasks for one link. Each has its own connections and deadline, so that one that
//! is slow or fails delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_admin_client::links::view::Whom;
use ottla_client::Client;
use ottla_state::links::{Link, MirrorPhase, SchemaSync};
use tokio::time::{Instant, sleep, timeout};

use crate::environment::Environment;
use crate::error::{Error, Result, fail_with_any};
use crate::runtime::LinkRuntime;
use crate::source::SourceTopics;
use crate::sync::offset_rounds::{OffsetSync, SYNC_INTERVAL};
use crate::sync::{
    acls, configs, group_configs, local_offsets, placeholders, quotas, schemas, topics,
};
use crate::{promotion, source_records};

/// The least pause between the rounds of a task, however long they take.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const ROUND_TIMEOUT: Duration = Duration::from_secs(180);
const SCHEMA_INTERVAL: Duration = Duration::from_secs(10);
const PROMOTION_BACKOFF: Duration = Duration::from_millis(250);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

const PROMOTION: &str = "promotion";
const CUT_OVER: &str = "cut-over";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Task {
    Topics,
    Offsets,
    Configs,
    Acls,
    GroupConfigs,
    Quotas,
    /// Looks for forgotten producers, also during a pause.
    Watch,
}

impl Task {
    fn all_of(link: &Link) -> impl Iterator<Item = Self> {
        let syncs = [
            (Self::Topics, true),
            (Self::Offsets, link.syncs_offsets),
            (Self::Configs, true),
            (Self::Acls, link.syncs_acls),
            (Self::GroupConfigs, link.syncs_group_configs),
            (Self::Quotas, link.syncs_quotas),
        ];
        let running = syncs
            .into_iter()
            .filter(|(_, is_on)| *is_on && !link.is_paused);
        running.map(|(task, _)| task).chain([Self::Watch])
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Offsets => "offsets",
            Self::Configs => "configs",
            Self::Acls => "acls",
            Self::GroupConfigs => "group-configs",
            Self::Quotas => "quotas",
            Self::Watch => "watch",
        }
    }

    /// Returns whether its warnings are stored, because a failover needs them when the source is gone.
    const fn outlasts_source(self) -> bool {
        !matches!(self, Self::Topics | Self::Watch)
    }

    /// Returns the time between two rounds that succeed. What is large and rarely changes is read less often.
    fn interval(self) -> Duration {
        match self {
            Self::Topics | Self::Offsets | Self::Watch => SYNC_INTERVAL,
            Self::GroupConfigs => 2 * SYNC_INTERVAL,
            Self::Configs | Self::Acls | Self::Quotas => 6 * SYNC_INTERVAL,
        }
    }
}

/// One task's state.
struct Worker<'a> {
    environment: &'a Environment,
    runtime: &'a LinkRuntime,
    link: &'a Link,
    task: Task,
    client: Option<Client>,
    offsets: OffsetSync,
}

/// Runs until it is canceled, and works while this broker leads the controller.
pub(crate) async fn run(environment: Arc<Environment>, runtime: Arc<LinkRuntime>, link: Link) {
    let (environment, runtime, link) = (&*environment, &*runtime, &link);
    let until_leads = |leads| async move {
        while environment.context.controller.leads() != leads {
            sleep(LEADER_POLL_INTERVAL).await;
        }
    };
    runtime.forget(|task| task != PROMOTION);
    loop {
        until_leads(true).await;
        let workers = Task::all_of(link).map(|task| {
            let worker = Worker {
                environment,
                runtime,
                link,
                task,
                client: None,
                offsets: OffsetSync::default(),
            };
            Box::pin(worker.run())
        });
        let workers = join_all(Vec::from_iter(workers));
        tokio::select! {
            biased;
            () = until_leads(false) => {}
            () = Box::pin(promote(environment, runtime, link)) => {}
            _ = workers => {}
            () = Box::pin(finish(environment, runtime, link)) => {}
            () = Box::pin(sync_schemas(environment, runtime, link)) => {}
        }
        runtime.forget(|_| true);
    }
}

/// Runs beside the syncs, so that a hung source cannot delay a failover.
async fn finish(environment: &Environment, runtime: &LinkRuntime, link: &Link) {
    loop {
        let mut outcome = Ok(());
        for topic in environment.mirrors(&link.name, |it| !it.mirror.earlier_groups().is_empty()) {
            outcome = outcome.and(local_offsets::restore(environment, link, &topic).await);
        }
        let decided = environment.mirrors(&link.name, promotion::finish::is_decided);
        if decided.is_empty() && outcome.is_ok() {
            runtime.end(CUT_OVER);
            runtime.wake_finisher.notified().await;
        } else if let Err(error) =
            outcome.and(promotion::finish::run(environment, link, &decided).await)
        {
            runtime.report(&link.name, CUT_OVER, Err(error));
            sleep(PROMOTION_BACKOFF).await;
        }
    }
}

async fn sync_topics(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    round: usize,
) -> Result<Vec<String>> {
    let source = SourceTopics::all(environment, client, Whom::InTurn(round)).await?;
    let replaced = Box::pin(placeholders::sync(environment, link, client, &source)).await;
    let synced = Box::pin(topics::sync(environment, link, client, &source)).await;
    let errors = [synced.as_ref().err(), replaced.as_ref().err()];
    fail_with_any(errors.into_iter().flatten().cloned().collect()).and(synced)
}

async fn sync_schemas(environment: &Environment, runtime: &LinkRuntime, link: &Link) {
    if link.schemas() == SchemaSync::Off || (link.is_paused && link.schemas() == SchemaSync::On) {
        return std::future::pending().await;
    }
    runtime.expect("schemas");
    loop {
        let began = Instant::now();
        runtime.report(
            &link.name,
            "schemas",
            schemas::sync(environment, link).await,
        );
        // A large registry is read less often.
        sleep(
            SCHEMA_INTERVAL
                .max(began.elapsed() * 4)
                .min(SCHEMA_INTERVAL * 6),
        )
        .await;
    }
}

/// Decides the promotions. The topics of one request succeed or fail together.
async fn promote(environment: &Environment, runtime: &LinkRuntime, link: &Link) {
    let mut client = None;
    loop {
        let mut requests = BTreeMap::<_, Vec<_>>::new();
        for topic in environment.mirrors_in(&link.name, MirrorPhase::Sealing) {
            requests
                .entry(topic.mirror.promoted_time)
                .or_default()
                .push(topic);
        }
        if requests.is_empty() {
            runtime.end(PROMOTION);
            client = None;
            runtime.wake_driver.notified().await;
            continue;
        }

        let (mut warnings, mut errors) = (Vec::new(), Vec::new());
        for topics in requests.values() {
            let outcome = match environment.reuse(link, &mut client).await {
                Ok(client) => promotion::decide(environment, link, client, topics).await,
                Err(error) => Err(error),
            };
            match outcome {
                Ok(more) => warnings.extend(more),
                Err(error) => errors.push(error),
            }
        }
        if !runtime.report(
            &link.name,
            PROMOTION,
            fail_with_any(errors).map(|()| warnings),
        ) {
            // The next client reads the profile again.
            client = None;
            sleep(PROMOTION_BACKOFF).await;
        }
    }
}

impl Worker<'_> {
    async fn run(mut self) {
        if self.task == Task::Topics {
            self.runtime.expect(self.task.name());
        }
        for round in 0..usize::MAX {
            let began = Instant::now();
            let outcome = timeout(ROUND_TIMEOUT, Box::pin(self.round(round))).await;
            let late = || Err(Error::unavailable("a round did not finish in time"));
            let has_succeeded = match outcome.unwrap_or_else(|_| late()).transpose() {
                Some(outcome) => self
                    .runtime
                    .report(&self.link.name, self.task.name(), outcome),
                None => self.client.is_some(),
            };
            // The next client reads the profile again.
            self.client.take_if(|_| !has_succeeded);
            let interval = if has_succeeded {
                self.task.interval()
            } else {
                SYNC_INTERVAL
            };
            sleep(interval.saturating_sub(began.elapsed()).max(PAUSE_MIN)).await;
        }
    }

    /// Returns `None` if there is nothing to report.
    async fn round(&mut self, round: usize) -> Result<Option<Vec<String>>> {
        let Self {
            environment,
            link,
            task,
            ..
        } = *self;
        let watched = match task {
            Task::Watch => promotion::watch::topics(environment, link),
            _ => Vec::new(),
        };
        if task == Task::Watch && watched.is_empty() {
            self.runtime.forget(|it| it == task.name());
            self.client = None;
            return Ok(None);
        }
        let client = match environment.reuse(link, &mut self.client).await {
            Ok(client) => client,
            Err(error) if task == Task::Watch && link.is_paused => {
                return Ok(Some(vec![format!(
                    "promoted topics cannot be watched: {error}"
                )]));
            }
            Err(error) if matches!(task, Task::Topics | Task::Watch) => return Err(error),
            // One report of an unreachable source is enough.
            Err(_) => return Ok(None),
        };
        if matches!(
            task,
            Task::Configs | Task::Acls | Task::GroupConfigs | Task::Quotas
        ) {
            // These ask one broker, which must not be one that has lost its controller.
            SourceTopics::read(environment, client, Some(&[]), Whom::InTurn(round)).await?;
        }
        let warnings = match task {
            Task::Topics => Box::pin(sync_topics(environment, link, client, round)).await?,
            Task::Offsets => match Box::pin(self.offsets.step(environment, link, client)).await? {
                Some(warnings) => warnings,
                None => return Ok(None),
            },
            Task::Configs => {
                let mirrors = environment.mirrors_in(&link.name, MirrorPhase::Mirroring);
                Box::pin(configs::sync(environment, link, client, &mirrors)).await?
            }
            Task::Acls => Box::pin(acls::sync(environment, link, client)).await?,
            Task::GroupConfigs => Box::pin(group_configs::sync(environment, link, client)).await?,
            Task::Quotas => Box::pin(quotas::sync(environment, link, client)).await?,
            Task::Watch => {
                Box::pin(promotion::watch::run(environment, link, client, &watched)).await?
            }
        };
        if task.outlasts_source() {
            source_records::store_warnings(environment, link, task.name(), &warnings).await?;
        }
        Ok(Some(warnings))
    }
}
