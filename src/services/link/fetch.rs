//! Copies records from the source into the mirrors that this broker leads.

mod append;
mod batches;
mod cursor;
mod fetch_session;
pub(crate) mod holds;
mod leaders;
mod session;
mod supervisor;
mod tombstones;

use std::sync::Arc;

use ottla_state::links::Link;
pub(crate) use supervisor::run;

use crate::environment::Environment;
use crate::runtime::LinkRuntime;

/// Looks for what no Fetch response shows. Runs until it is canceled.
pub(crate) async fn watch(environment: Arc<Environment>, runtime: Arc<LinkRuntime>, link: Link) {
    tokio::join!(
        biased;
        Box::pin(tombstones::run(&environment, &runtime, &link)),
        Box::pin(leaders::run(&environment, &runtime, &link)),
        Box::pin(holds::run(&environment, &runtime, &link)),
    );
}
