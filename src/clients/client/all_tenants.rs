//! Lets an operator's command see the topics, groups and transactions of all tenants.

use std::cell::Cell;

use ottla_protocol::extension::ALL_TENANTS_SUFFIX;

thread_local! {
    // A command runs on one thread, and must not affect the console or the links of its process.
    static IS_WANTED: Cell<bool> = const { Cell::new(false) };
}

/// Asks for all tenants on the connections that this thread opens from now on. Brokers grant that
/// to clients of the default tenant that may describe the cluster.
pub fn ask() {
    IS_WANTED.set(true);
}

pub(crate) fn software_version() -> String {
    let suffix = if IS_WANTED.get() {
        ALL_TENANTS_SUFFIX
    } else {
        ""
    };
    format!("{}{suffix}", env!("CARGO_PKG_VERSION"))
}

/// Like [`ask`], but only for the connections that `work` opens.
pub async fn asking<T>(work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    std::future::poll_fn(|task| {
        let before = IS_WANTED.replace(true);
        let polled = work.as_mut().poll(task);
        IS_WANTED.set(before);
        polled
    })
    .await
}
