//! Runs requests on a current snapshot of the store, and commits their changes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use ottla_controller::handle::ChangeError;
use ottla_http_server::target::Target;
use ottla_net::BoxFuture;
use ottla_schema_budget::Reservation;
use ottla_server::Context;
use ottla_server::schemas::{RegistryApi, RegistryRequest, WorkQueue};
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::schemas::names::{context_of, qualify};
use ottla_state::schemas::{REGISTRY_BYTES_MAX, SchemaChange, SchemaStore, StoredSchema};
use ottla_state::tenants::{Limit, TenantSettings, View};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::access::Caller;
use crate::error::FORBIDDEN;
use crate::error::{
    ApiError, ApiResult, INTERNAL, NOT_PERMITTED, TIMED_OUT, TOO_LARGE, UNAVAILABLE,
};
use crate::request::{Memo, Outcome, Request, is_context, split_target};
use crate::views;
use crate::warnings::Warnings;
use crate::wire::to_json;
use crate::{queries, registration, routes};

/// The maximum size of a request body. It fits a schema of the maximum size with its escapes.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;
const TARGET_BYTES_MAX: usize = 16 << 10;
/// The size up to which a schema is returned without leaving the worker thread.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// The size up to which a request keeps its parsed schema between attempts, outside the budget.
const MEMO_BYTES_MAX: usize = 1 << 20;
/// The time limit of a request, including its wait for other requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request waits for memory. An application's instances send their schema all at once.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(15);

/// How long a lookup that can be answered locally waits for the controller.
const HINT_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of a tenant's registry, for each version that its limit allows.
const BYTES_PER_VERSION: u64 = 16 << 10;

pub(crate) struct Registry {
    /// The context owns the registry.
    context: Weak<Context>,
    default_level: &'static str,
    /// Runs the requests that bring a schema.
    checks: WorkQueue,
    /// Runs the other requests, so that they never wait for a comparison.
    queries: WorkQueue,
    /// Held from the decision on a change to its commit. Otherwise concurrent changes to one
    /// subject would each be decided once for every other one.
    commits: Mutex<()>,
}

/// A request with everything that its attempts share.
struct Job {
    caller: Caller,
    target: Target,
    context: String,
    default_level: &'static str,
}

impl Job {
    fn snapshot(&self) -> Arc<SchemaStore> {
        self.caller
            .context
            .controller
            .read(|it| Arc::clone(it.schemas_in(self.caller.namespace())))
    }

    /// Returns whether a lookup by id needs no parsing, no search and no large copy, so that it can
    /// run on one of the broker's worker threads.
    fn is_cheap_lookup(&self, store: &SchemaStore, id: &str) -> bool {
        let hint = qualify(
            &self.context,
            self.target.get("subject").unwrap_or_default(),
        );
        let Ok(id) = id.parse() else { return false };
        let context = context_of(&hint);
        if !is_context(&hint) && !store.has_id(&hint, id) {
            return false;
        }
        let is_plain = |it: &Arc<StoredSchema>| {
            it.size_bytes() <= INLINE_BYTES_MAX
                && (it.schema_type != "PROTOBUF" || self.target.get("format").is_none())
        };
        store.schema(context, id).is_some_and(is_plain)
            && store
                .uses(context, id)
                .take(8)
                .any(|it| self.caller.sees(&it.0))
    }

    /// Returns whether a lookup names a subject that does not have the id in any context.
    fn has_unmatched_hint(&self, store: &SchemaStore, id: &str) -> bool {
        let hint = qualify(
            &self.context,
            self.target.get("subject").unwrap_or_default(),
        );
        !is_context(&hint)
            && id
                .parse()
                .is_ok_and(|id| queries::context_with_id(store, &hint, id).is_none())
    }

    fn request<'a>(&'a self, store: &'a SchemaStore, memory: &'a Reservation) -> Request<'a> {
        Request {
            memory,
            caller: &self.caller,
            store,
            target: &self.target,
            context: &self.context,
            default_level: self.default_level,
        }
    }

    fn attempt(
        &self,
        store: &SchemaStore,
        memo: &mut Memo,
        memory: &Reservation,
    ) -> ApiResult<Outcome> {
        let outcome = routes::handle(
            &self.request(store, memory),
            memo,
            &self.caller.request.method,
            &self.target.path(),
        )?;
        Ok(match outcome {
            Outcome::Reply(body) => Outcome::Reply(self.with_warnings(body)),
            Outcome::Change(change, body) => {
                Outcome::Change(change, body.map(|it| self.with_warnings(it)))
            }
        })
    }

    fn with_warnings(&self, response: String) -> String {
        let RegistryRequest { method, body, .. } = &self.caller.request;
        Warnings::of(method, &self.target, body, response.as_bytes()).added_to(response)
    }

    /// Returns the response to a registration that has been committed.
    fn confirm(&self, change: &SchemaChange, memory: &Reservation) -> ApiResult<String> {
        let store = self.snapshot();
        if let SchemaChange::Registered {
            subject,
            version,
            schema,
            ..
        } = change
            && let Some(stored) = store
                .version(subject, *version)
                .filter(|it| it.schema.is_same(schema))
            && let Outcome::Reply(body) =
                registration::registered(&self.request(&store, memory), subject, stored)?
        {
            return Ok(self.with_warnings(body));
        }
        Err(ApiError::new(
            TIMED_OUT,
            "The version was deleted while it was being registered. Try again.",
        ))
    }
}

/// The result of an attempt, the snapshot that it was made on, and the memo for the next one.
type Attempt = (ApiResult<Outcome>, Arc<SchemaStore>, Memo);

/// Returns the work of an attempt, which takes its snapshot when it runs.
fn attempt(mut memo: Memo) -> impl FnMut(&Job, &Reservation) -> Attempt + Send {
    move |job, memory| {
        let (store, mut memo) = (job.snapshot(), std::mem::take(&mut memo));
        let outcome = job.attempt(&store, &mut memo, memory);
        memo.parsed.take_if(|it| it.memory_bytes() > MEMO_BYTES_MAX);
        (outcome, store, memo)
    }
}

/// Runs `work` on a blocking thread. If it is short of memory, it leaves `queue` to wait for that.
async fn run_blocking<T: Send + 'static>(
    job: &Arc<Job>,
    queue: Option<&WorkQueue>,
    mut work: impl FnMut(&Job, &Reservation) -> T + Send + 'static,
) -> ApiResult<T> {
    let (budget, job) = (job.caller.context.schemas.budget(), Arc::clone(job));
    let mut work = move |memory: &Reservation| work(&job, memory);
    let memory = budget.blocking_reservation();
    let first = move || (work(&memory), memory.is_short().then_some(work));
    let finished = match queue {
        Some(queue) => queue.run(first).await,
        None => tokio::task::spawn_blocking(first).await.ok(),
    };
    let again = match finished.ok_or_else(failed)? {
        (result, None) => return Ok(result),
        (_, Some(again)) => again,
    };
    let deadline = Some(Instant::now() + MEMORY_WAIT_MAX);
    budget
        .run_blocking(deadline, again)
        .await?
        .ok_or_else(failed)
}

fn failed() -> ApiError {
    ApiError::new(
        INTERNAL,
        "The request failed unexpectedly. See the broker's log.",
    )
}

fn unavailable() -> ApiError {
    ApiError::new(
        UNAVAILABLE,
        "The broker cannot reach the controller. Try again, or try another broker.",
    )
}

impl RegistryApi for Registry {
    fn handle(&self, request: RegistryRequest) -> BoxFuture<'_, (u16, Bytes)> {
        Box::pin(async {
            let late = |_| {
                Err(ApiError::new(
                    TIMED_OUT,
                    "The request timed out. A change may still take effect.",
                ))
            };
            match timeout(REQUEST_TIMEOUT, self.run(request))
                .await
                .unwrap_or_else(late)
            {
                Ok(body) => (200, body.into()),
                Err(error) => (error.status(), to_json(&error).into()),
            }
        })
    }
}

impl Registry {
    pub(crate) fn new(context: &Arc<Context>, default_level: &'static str) -> Self {
        Self {
            context: Arc::downgrade(context),
            default_level,
            checks: WorkQueue::default(),
            queries: WorkQueue::default(),
            commits: Mutex::default(),
        }
    }

    fn job(&self, request: RegistryRequest) -> ApiResult<Job> {
        if request.body.len() > BODY_BYTES_MAX
            || request.target.len() > TARGET_BYTES_MAX
            || request.method.len() > 32
        {
            let why = format!(
                "A request may have a URL of {TARGET_BYTES_MAX} bytes and a body of {BODY_BYTES_MAX} bytes."
            );
            return Err(ApiError::new(413, why));
        }
        let (context, target) = split_target(&request.target)?;
        Ok(Job {
            caller: Caller {
                context: self.context.upgrade().ok_or_else(unavailable)?,
                request,
                reads_view: false,
            },
            target,
            context,
            default_level: self.default_level,
        })
    }

    async fn run(&self, request: RegistryRequest) -> ApiResult<String> {
        let job = Arc::new(self.job(request)?);
        if let ("GET", ["topics", topic, "subjects"]) =
            (&*job.caller.request.method, &job.target.path()[..])
        {
            return Ok(queries::topic_subjects(&job.caller, topic));
        }
        if let Some(view) = views::addressed(&job.caller, &job.context, &job.target)? {
            return self.run_on_views(&job, vec![view]).await;
        }
        let outcome = self.run_on_store(Arc::clone(&job)).await;
        let is_miss = outcome
            .as_ref()
            .is_err_and(|it| matches!(it.status(), 403 | 404));
        if is_miss && let views @ [_, ..] = &views::candidates(&job.caller, &job.target)[..] {
            let found = self.run_on_views(&job, views.to_vec()).await;
            if found
                .as_ref()
                .map_or_else(|it| it.status() != 404, |_| true)
            {
                return found;
            }
        }
        outcome
    }

    /// Answers a request that only reads from the schemas of those views that have what it asks for.
    async fn run_on_views(&self, job: &Arc<Job>, views: Vec<Arc<View>>) -> ApiResult<String> {
        if !job.caller.context.controller.catch_up_soon().await {
            return Err(unavailable());
        }
        run_blocking(job, Some(&self.queries), move |job, memory| {
            let caller = Caller {
                context: Arc::clone(&job.caller.context),
                request: job.caller.request.clone(),
                reads_view: true,
            };
            let (store, context) = views::store_of(&caller, &views, &job.target)?;
            let request = Request {
                caller: &caller,
                context: &context,
                ..job.request(&store, memory)
            };
            match routes::handle(
                &request,
                &mut Memo::default(),
                &caller.request.method,
                &job.target.path(),
            )? {
                Outcome::Reply(body) => Ok(body),
                Outcome::Change(..) => Err(ApiError::new(
                    NOT_PERMITTED,
                    "The schemas of a view are those of its source, and are read-only.",
                )),
            }
        })
        .await?
    }

    async fn run_on_store(&self, job: Arc<Job>) -> ApiResult<String> {
        if let Some(body) = self.look_up_locally(&job).await {
            return Ok(body);
        }
        let controller = &job.caller.context.controller;
        if !controller.catch_up_soon().await {
            return Err(unavailable());
        }

        let queue = if job.caller.request.method == "POST" {
            &self.checks
        } else {
            &self.queries
        };
        let (mut turn, mut memo) = (None, Memo::default());
        loop {
            // With the turn, only one attempt runs at a time, and the memo makes it cheap.
            let queue = turn.is_none().then_some(queue);
            let (outcome, store, kept) = run_blocking(&job, queue, attempt(memo)).await?;
            memo = kept;
            let (change, response) = match outcome? {
                Outcome::Reply(body) => return Ok(body),
                Outcome::Change(change, response) => (change, response),
            };
            if turn.is_none() {
                turn = Some(self.commits.lock().await);
            }
            if !commit(&job, &store, &change).await? {
                continue;
            }
            drop(turn);
            if let SchemaChange::Deleted {
                is_permanent: true, ..
            } = change
            {
                // The deletion is committed even if a broker is slow to apply it.
                controller.await_everywhere().await.ok();
            }
            return match response {
                Some(body) => Ok(body),
                None => {
                    run_blocking(&job, None, move |job, memory| job.confirm(&change, memory))
                        .await?
                }
            };
        }
    }

    /// Answers the requests of consumers from this broker's copy, if it has the schema: lookups by
    /// id or GUID, and of the versions that other schemas refer to.
    async fn look_up_locally(&self, job: &Arc<Job>) -> Option<String> {
        if job.caller.request.method != "GET" || job.target.flag("fetchMaxId") {
            return None;
        }
        let store = job.snapshot();
        let (is_cheap, may_be_stale) = match job.target.path()[..] {
            // The hinted subject may have this id in a context that this broker does not know yet.
            ["schemas", "ids" | "guids", id] | ["schemas", "ids", id, "schema"] => (
                job.is_cheap_lookup(&store, id),
                job.has_unmatched_hint(&store, id),
            ),
            ["subjects", subject, "versions", number] => {
                store
                    .referrers(&qualify(&job.context, subject), number.parse().ok()?)
                    .next()?;
                (false, true)
            }
            _ => return None,
        };
        if may_be_stale {
            timeout(HINT_TIMEOUT, job.caller.context.controller.catch_up())
                .await
                .ok();
        }
        let outcome = match is_cheap {
            true => {
                let memory = job.caller.context.schemas.budget().reservation();
                job.attempt(&store, &mut Memo::default(), &memory)
            }
            false => {
                let attempted = run_blocking(job, Some(&self.queries), attempt(Memo::default()));
                attempted.await.ok()?.0
            }
        };
        match outcome {
            Ok(Outcome::Reply(body)) => Some(body),
            _ => None,
        }
    }
}

/// Commits a change that was decided on `store`. Returns `false` if it must be decided again.
async fn commit(job: &Job, store: &SchemaStore, change: &SchemaChange) -> ApiResult<bool> {
    if !store.has_space_for(change) {
        let why = format!(
            "The registry has reached its limit of {REGISTRY_BYTES_MAX} bytes. Permanently delete unused subjects."
        );
        return Err(ApiError::new(TOO_LARGE, why));
    }
    let namespace = job.caller.namespace();
    if !namespace.is_empty() {
        let tenant = job
            .caller
            .context
            .controller
            .read(|it| Some(Arc::clone(&it.tenants().get(namespace)?.settings)));
        let tenant =
            tenant.ok_or_else(|| ApiError::new(FORBIDDEN, "The tenant has been deleted."))?;
        check_limits(&tenant, store, change).map_err(|why| ApiError::new(TOO_LARGE, why))?;
    }
    let detail = match change {
        SchemaChange::Registered {
            subject, version, ..
        } => format!("registered version {version} of subject {subject:?}"),
        SchemaChange::Deleted {
            subject,
            versions,
            is_permanent,
        } => {
            let how = if *is_permanent {
                "permanently deleted"
            } else {
                "soft-deleted"
            };
            format!("{how} subject {subject:?}, versions {versions:?}")
        }
        SchemaChange::Configured(scope, config) => format!(
            "registry config of {scope:?}: {}",
            config.as_deref().unwrap_or("removed")
        ),
        SchemaChange::ModeSet(scope, mode) => format!(
            "registry mode of {scope:?}: {}",
            mode.map_or("removed", |it| it.name())
        ),
        SchemaChange::DefaultPortsEnabled => String::new(),
    };
    let update = store.guarded(change.clone());
    // Changes of other subjects may have used up the tenant's limit meanwhile.
    let fits = |it: &ClusterMetadata| {
        it.tenants()
            .get(namespace)
            .is_none_or(|it| check_limits(&it.settings, &it.schemas, change).is_ok())
    };
    let decide = |it: &ClusterMetadata| match it.schemas_in(namespace).accepts(&update) && fits(it)
    {
        true => Ok((vec![Record::schema_in(namespace, update.clone())], ())),
        false => Err(()),
    };
    let mut audit = PendingAudit {
        caller: &job.caller,
        detail: Some(format!("{detail} (outcome unknown)")),
    };
    match job.caller.context.controller.change(decide).await {
        Err(ChangeError::Unavailable(_)) => Err(unavailable()),
        outcome => {
            audit.detail = outcome.is_ok().then_some(detail);
            Ok(outcome.is_ok())
        }
    }
}

/// Audits a change when it is dropped, because a canceled request's change may still be committed.
struct PendingAudit<'a> {
    caller: &'a Caller,
    detail: Option<String>,
}

impl Drop for PendingAudit<'_> {
    fn drop(&mut self) {
        self.detail
            .iter()
            .for_each(|detail| self.caller.audit_change(detail));
    }
}

fn check_limits(
    tenant: &TenantSettings,
    store: &SchemaStore,
    change: &SchemaChange,
) -> Result<(), String> {
    if let SchemaChange::Registered { .. } = change {
        tenant.check(Limit::Schemas, store.version_count() as u64 + 1)?;
    }
    let most = tenant
        .limit(Limit::Schemas)
        .map(|it| it.max(64).saturating_mul(BYTES_PER_VERSION));
    match most
        .filter(|it| !store.has_space_within(change, usize::try_from(*it).unwrap_or(usize::MAX)))
    {
        Some(most) => Err(tenant.refusal(Limit::Schemas, &format!("{most} bytes of schemas"))),
        None => Ok(()),
    }
}
