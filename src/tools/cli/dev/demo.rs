//! `ottla dev --demo`: the traffic of a small online shop.
//!
//! The producers and consumers are ordinary Kafka clients in the `ottla dev` process. Each one
//! reconnects after any error, and all of them end when the future of [`run`] is dropped.

mod catalog;
mod consumer;
mod producer;
mod records;
mod setup;
mod target;
mod worker;

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{LocalBoxFuture, select_all};
use ottla_admin_client::serdes::Encoder;
use ottla_cli_common::connect::Failure;
pub(super) use setup::set_up;
pub(super) use target::DemoTarget;
use tokio::time::sleep;

use super::logs::LogFile;

const RECONNECT_PAUSE: Duration = Duration::from_secs(2);

/// Runs all clients of the demo forever. `payments` is the result of [`set_up`].
pub(super) async fn run(target: &DemoTarget, payments: &Encoder, log: LogFile) -> Infallible {
    let log = &RefCell::new(log);
    let mut clients: Vec<LocalBoxFuture<'_, Infallible>> = Vec::new();
    for feed in &catalog::FEEDS {
        let run = move || producer::run(target, feed, payments);
        clients.push(keep_running(feed.topic, log, run).boxed_local());
    }
    for member in &catalog::MEMBERS {
        let run = move || consumer::run(target, member);
        clients.push(keep_running(member.id, log, run).boxed_local());
    }
    for id in catalog::WORKERS {
        clients.push(keep_running(id, log, move || worker::run(target, id)).boxed_local());
    }
    select_all(clients).await.0
}

/// Restarts a client whenever it fails, and logs each error that differs from the previous one.
async fn keep_running<F: Future<Output = Result<Infallible, Failure>>>(
    name: &str,
    log: &RefCell<LogFile>,
    run: impl Fn() -> F,
) -> Infallible {
    let mut last = String::new();
    loop {
        let Err(failure) = run().await;
        let line = format!("{name} reconnects: {failure}");
        if line != last {
            log.borrow_mut().append(&line);
            last = line;
        }
        sleep(RECONNECT_PAUSE).await;
    }
}
