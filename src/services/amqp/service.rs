//! What the connections of one broker share, and what other brokers can ask of it.

mod claims;
mod clients;
mod temporaries;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use claims::Claims;
pub(crate) use clients::{ClientEntry, LinkEntry};
use clients::{Clients, TENANT_SHARE};
use ottla_base::sync::Mutex;
use ottla_config::Config;
use ottla_metrics::AmqpMetrics;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::amqp::amqp_action;
use ottla_protocol::messages::{OttlaAmqpRequest, OttlaAmqpResponse};
use ottla_queue::{QueueError, RecordSelector};
use ottla_server::Context;
use ottla_server::amqp::AmqpApi;
use ottla_server::stop::ShutdownSignal;
use rand::RngExt;
use rand::rngs::StdRng;
use temporaries::Temporaries;
pub(crate) use temporaries::TemporaryEntry;
use tokio::task::JoinSet;

use crate::access::Access;
use crate::fault::condition;
use crate::memory::Account;
use crate::selector::Selector;

pub(crate) struct Service {
    pub(crate) context: Arc<Context>,
    pub(crate) access: Access,

    pub(crate) unsettled_timeout: Duration,
    pub(crate) stopping: ShutdownSignal,
    pub(crate) memory: Arc<Account>,
    pub(crate) tenant_bytes: usize,
    pub(crate) clients: Arc<Clients>,
    pub(crate) temporaries: Arc<Temporaries>,
    claims: Claims,

    /// The numbers of the transactional ids in use.
    pub(crate) transactional_ids: Mutex<BTreeSet<u32>>,
    random: Mutex<StdRng>,
    /// `None` once the service has shut down.
    tasks: Mutex<Option<JoinSet<()>>>,
}

impl Service {
    pub(crate) fn new(
        context: &Arc<Context>,
        access: Access,
        config: &Config,
        random: StdRng,
    ) -> Arc<Self> {
        let memory_bytes = usize::try_from(config.amqp.memory_bytes).unwrap_or(usize::MAX);
        Arc::new(Self {
            context: Arc::clone(context),
            access,

            unsettled_timeout: Duration::from_millis(config.amqp.unsettled_timeout_ms),
            stopping: ShutdownSignal::default(),
            memory: Account::new("The AMQP port (amqp.memory_bytes)", memory_bytes, None),
            tenant_bytes: memory_bytes / TENANT_SHARE,

            clients: Clients::new(
                context.metrics.amqp.clone(),
                config.amqp.connections as usize,
            ),
            temporaries: Arc::default(),
            claims: Claims::default(),

            transactional_ids: Mutex::default(),
            random: Mutex::new(random),
            tasks: Mutex::new(Some(JoinSet::new())),
        })
    }

    pub(crate) fn metrics(&self) -> &AmqpMetrics {
        &self.context.metrics.amqp
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.context.clock.now().0
    }

    pub(crate) fn random_number(&self) -> u64 {
        self.random.lock().random()
    }

    /// Returns 32 characters that cannot be guessed.
    pub(crate) fn random_id(&self) -> String {
        format!("{:032x}", self.random.lock().random::<u128>())
    }

    /// Runs a task until it ends or the service shuts down.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        if let Some(tasks) = &mut *tasks {
            while tasks.try_join_next().is_some() {}
            tasks.spawn(task);
        }
    }

    /// Ends the tasks, which refer to the service.
    pub(crate) fn shut_down(&self) {
        let tasks = self.tasks.lock().take();
        drop(tasks);
    }
}

impl AmqpApi for Service {
    fn selector(
        &self,
        text: &str,
        excluded_origin: Option<u64>,
    ) -> Result<Arc<dyn RecordSelector>, String> {
        let selector = Selector::parse(text, excluded_origin).map_err(|it| it.description)?;
        Ok(Arc::new(selector))
    }

    fn describe(&self, namespace: &str) -> OttlaAmqpResponse {
        self.clients.describe(namespace)
    }

    fn handle(
        &self,
        namespace: &str,
        connection: u64,
        request: &OttlaAmqpRequest,
    ) -> Result<(), QueueError> {
        let (name, owner) = (&*request.name, request.owner.cast_unsigned());
        match request.action {
            amqp_action::CLAIM => self.claims.claim(namespace, name, owner, connection),
            amqp_action::UNCLAIM => {
                self.claims.unclaim(namespace, name, owner);
                Ok(())
            }
            amqp_action::SEND => {
                let sent =
                    self.temporaries
                        .send(namespace, name, &request.message, owner, self.now_ms());
                sent.map_err(|fault| {
                    let code = match fault.condition {
                        condition::NOT_FOUND => ErrorCode::RESOURCE_NOT_FOUND,
                        condition::RESOURCE_LIMIT => ErrorCode::POLICY_VIOLATION,
                        _ => ErrorCode::INVALID_RECORD,
                    };
                    QueueError::new(code, fault.description)
                })
            }
            _ => Err(QueueError::new(
                ErrorCode::INVALID_REQUEST,
                "Unknown action.",
            )),
        }
    }

    fn close_connection(&self, connection: u64) {
        self.claims.close_connection(connection);
    }
}
