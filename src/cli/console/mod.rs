//! The console: pages on the admin port that show the cluster and change it.
//!
//! It is a Kafka client like the commands are, with the rights of its visitor. It has a thread of its own, so that a
//! large page delays no client of the broker, and a bug in it ends one request only.

mod chart;
mod desk;
mod frame;
mod guard;
mod lag;
mod pages;
mod routes;
mod scan;
mod sessions;
mod show;
mod sign_in;
mod site;
mod stored;
mod visit;

use std::io;
use std::rc::Rc;

use axum::extract::Request;
use axum::response::Response;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, LocalSet};

use crate::broker::Broker;
use crate::config::Config;
use desk::Desk;
use site::Site;

/// Requests that are worked on at a time, and as many may wait. Further ones are refused.
const REQUESTS_MAX: usize = 16;

/// Serves the console on the broker's admin port, if it has one and is to. The thread ends with that port.
pub(super) fn start(broker: &Broker, config: &Config) -> io::Result<()> {
    let Some(site) = Site::of(broker, config) else { return Ok(()) };
    let scheme = if site.has_tls { "https" } else { "http" };
    let url = broker.admin_address().map(|address| format!("{scheme}://{address}/"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (console, requests) = mpsc::channel(REQUESTS_MAX);
    let serve = move || LocalSet::new().block_on(&runtime, serve(site, requests));
    std::thread::Builder::new().name("console".to_owned()).spawn(serve)?;
    broker.mount(console);
    tracing::info!(url, "the console is served");
    Ok(())
}

async fn serve(site: Site, mut requests: mpsc::Receiver<(Request, oneshot::Sender<Response>)>) {
    let (desk, mut tasks) = (Rc::new(Desk::new(site)), JoinSet::new());
    let mut sweeps = tokio::time::interval(sessions::CLIENT_KEPT);
    loop {
        tokio::select! {
            biased;
            Some(_) = tasks.join_next() => {}
            _ = sweeps.tick() => desk.sweep(),
            next = requests.recv(), if tasks.len() < REQUESTS_MAX => {
                let Some((request, answer)) = next else { return };
                let desk = Rc::clone(&desk);
                // A change is carried out to its end, even if the browser has gone.
                tasks.spawn_local(async move { drop(answer.send(Box::pin(desk.answer(request)).await)) });
            }
        }
    }
}
