//! Limits what multiplexed connections hold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ottla_base::sync::Mutex;

/// The most bytes of records in one response, apart from its first batch.
pub(crate) const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The requests and consumers that the default tenant's connections may have on a broker.
const SLOTS_MAX: usize = 400_000;

const TENANT_SLOTS_MAX: usize = 50_000;

/// Counts the requests and consumers of a broker's multiplexed connections, by tenant.
#[derive(Debug, Default)]
pub struct Slots(Mutex<BTreeMap<String, Arc<AtomicUsize>>>);

/// Slots that are in use until this is dropped.
pub(crate) struct Slot(Arc<AtomicUsize>, usize);

impl Slots {
    pub(crate) fn take(&self, namespace: &str, count: usize) -> Result<Slot, String> {
        let used = Arc::clone(self.0.lock().entry(namespace.to_owned()).or_default());
        let most = if namespace.is_empty() {
            SLOTS_MAX
        } else {
            TENANT_SLOTS_MAX
        };
        let (total, slot) = (used.fetch_add(count, Relaxed) + count, Slot(used, count));
        match total <= most {
            true => Ok(slot),
            false => Err(format!(
                "AMQP clients have {most} consumers and requests on this broker, which is the limit."
            )),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}
