//! The controller leader's loop for one link.

use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_state::links::{Link, MirrorPhase, SchemaSync};
use tokio::time::{Instant, sleep, timeout};

use crate::environment::{Environment, MirroredTopic};
use crate::error::Result;
use crate::promotion;
use crate::runtime::LinkRuntime;
use crate::sync::offset_rounds::OffsetSync;
use crate::sync::{acls, configs, local_offsets, schemas, topics};

const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// Configs and ACLs rarely change, and are large. They are synced once in this many rounds.
const SLOW_ROUNDS: u32 = 6;
const SCHEMA_INTERVAL: Duration = Duration::from_secs(10);
const PROMOTION_BACKOFF: Duration = Duration::from_millis(250);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

const PROMOTION: &str = "promotion";
const CUT_OVER: &str = "cut-over";
const WATCH: &str = "watch";

struct Driver<'a> {
    environment: &'a Environment,
    runtime: &'a LinkRuntime,
    link: &'a Link,
    client: Option<Client>,
    offsets: OffsetSync,
    /// The number of rounds until configs and ACLs are synced.
    countdown: u32,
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
        let driver = Driver {
            environment,
            runtime,
            link,
            client: None,
            offsets: OffsetSync::default(),
            countdown: 0,
        };
        tokio::select! {
            biased;
            () = until_leads(false) => {}
            () = Box::pin(driver.run()) => {}
            () = Box::pin(finish(environment, runtime, link)) => {}
            () = Box::pin(sync_schemas(environment, runtime, link)) => {}
        }
        runtime.forget(|_| true);
        *runtime.unmirrored.lock() = None;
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

impl Driver<'_> {
    async fn run(mut self) {
        let mut due = Instant::now();
        loop {
            let is_promoting = Box::pin(self.promote()).await;
            if Instant::now() >= due {
                if !self.link.is_paused {
                    Box::pin(self.sync()).await;
                }
                Box::pin(self.watch()).await;
                due = Instant::now() + SYNC_INTERVAL;
            }
            let pause = if is_promoting {
                PROMOTION_BACKOFF
            } else {
                due - Instant::now()
            };
            drop(timeout(pause, self.runtime.wake_driver.notified()).await);
        }
    }

    fn in_phase(&self, phase: MirrorPhase) -> Vec<MirroredTopic> {
        self.environment
            .mirrors(&self.link.name, |it| it.mirror.phase() == phase)
    }

    fn report(&mut self, task: &'static str, outcome: Result<Vec<String>>) -> bool {
        let has_succeeded = self.runtime.report(&self.link.name, task, outcome);
        // The next client reads the profile again.
        self.client.take_if(|_| !has_succeeded);
        has_succeeded
    }

    /// Decides the promotions, and returns whether there were any.
    async fn promote(&mut self) -> bool {
        let (environment, link) = (self.environment, self.link);
        let sealing = self.in_phase(MirrorPhase::Sealing);
        if sealing.is_empty() {
            self.runtime.end(PROMOTION);
            return false;
        }
        // Offsets that were read earlier must not follow those of the promotion.
        self.offsets = OffsetSync::default();
        let outcome = match environment.reuse(link, &mut self.client).await {
            Ok(client) => promotion::decide(environment, link, client, &sealing).await,
            Err(error) => Err(error),
        };
        self.report(PROMOTION, outcome);
        true
    }

    async fn sync(&mut self) {
        let (environment, link, runtime) = (self.environment, self.link, self.runtime);
        let mirrors = self.in_phase(MirrorPhase::Mirroring);
        runtime.expect("topics");
        let client = match environment.reuse(link, &mut self.client).await {
            Ok(client) => client,
            Err(error) => {
                self.report("topics", Err(error));
                return;
            }
        };
        let report = |task, outcome| runtime.report(&link.name, task, outcome);

        let mut is_complete = true;
        if self.countdown == 0 && link.syncs_acls {
            is_complete &= report("acls", acls::sync(environment, link, client).await);
        }
        if self.countdown == 0 {
            is_complete &= report(
                "configs",
                configs::sync(environment, link, client, &mirrors).await,
            );
        }
        self.countdown = if is_complete {
            self.countdown.checked_sub(1).unwrap_or(SLOW_ROUNDS - 1)
        } else {
            0
        };
        is_complete &= report("topics", topics::sync(environment, link, client).await);
        if link.syncs_offsets
            && let Some(outcome) = self
                .offsets
                .step(environment, link, client)
                .await
                .transpose()
        {
            is_complete &= report("offsets", outcome);
        }
        self.client.take_if(|_| !is_complete);
    }

    /// Looks for forgotten producers, also during a pause.
    async fn watch(&mut self) {
        let (environment, link) = (self.environment, self.link);
        let mut promoted = self.in_phase(MirrorPhase::Promoted);
        promoted.retain(|it| !it.mirror.is_source_reversed);
        if promoted.is_empty() {
            return self.runtime.forget(|task| task == WATCH);
        }
        let outcome = match environment.reuse(link, &mut self.client).await {
            Ok(client) => promotion::watch(environment, client, &promoted).await,
            Err(error) if link.is_paused => {
                Ok(vec![format!("promoted topics cannot be watched: {error}")])
            }
            Err(error) => Err(error),
        };
        self.report(WATCH, outcome);
    }
}
