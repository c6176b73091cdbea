//! The Kafka clients of a port, one for each set of credentials.

use crate::kafka::Caller;
use crate::memory::Account;
use crate::service::Service;
use ottla_base::sync::Mutex;
use ottla_http_server::auth::Authorization;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Callers {
    pub(crate) service: Arc<Service>,
    tenant_memory: Mutex<BTreeMap<String, Arc<Account>>>,
    /// The callers by the digest of their credentials.
    all: Mutex<BTreeMap<Option<[u8; 32]>, Arc<Caller>>>,
}

impl Callers {
    pub(crate) fn new(service: &Arc<Service>) -> Arc<Self> {
        Arc::new(Self {
            service: Arc::clone(service),
            tenant_memory: Mutex::default(),
            all: Mutex::default(),
        })
    }

    pub(crate) fn get(&self, credentials: Option<Authorization>) -> Arc<Caller> {
        let namespace = credentials.as_ref().map_or("", |it| &it.namespace);
        let memory = match namespace {
            "" => Arc::clone(&self.service.memory),
            _ => {
                let new = || {
                    Account::new(
                        "A tenant's part of amqp.memory_bytes",
                        self.service.tenant_bytes,
                        Some(&self.service.memory),
                    )
                };
                Arc::clone(
                    self.tenant_memory
                        .lock()
                        .entry(namespace.to_owned())
                        .or_insert_with(new),
                )
            }
        };
        // A tenant that was deleted and created again has another namespace.
        let key = credentials
            .as_ref()
            .map(|it| crate::access::sha256(&[&format!("{:?}", it.digest), namespace]));
        let mut callers = self.all.lock();
        Arc::clone(
            callers
                .entry(key)
                .or_insert_with(|| Caller::new(&self.service, credentials, memory)),
        )
    }

    /// Renews claims and frees what is no longer used, for as long as the service runs.
    pub(crate) async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.service
                .metrics()
                .memory
                .set(self.service.memory.used().try_into().unwrap_or(i64::MAX));
            let is_unused = |_: &_, it: &mut Arc<Caller>| it.note_use(Arc::strong_count(it) > 1);
            let unused: Vec<_> = self.all.lock().extract_if(.., is_unused).collect();
            drop(unused);
            self.tenant_memory
                .lock()
                .retain(|_, it| Arc::strong_count(it) > 1);
            let callers: Vec<_> = self.all.lock().values().cloned().collect();
            callers.iter().for_each(Caller::sweep);
        }
    }
}
