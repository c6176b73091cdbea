//! The console: pages on the admin port that show the cluster and change it.
//!
//! It is a Kafka client like the commands are, with the rights of its visitor. It has a thread of its own, so that a
//! large page delays no client of the broker, and a bug in it ends one request only.

mod chart;
mod desk;
mod frame;
mod guard;
mod lag;
mod login_limits;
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
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinSet, LocalSet};

use crate::admin::{SMALL_BODY_BYTES, announced_bytes};
use crate::broker::Broker;
use crate::config::Config;
use desk::Desk;
use site::Site;

/// Requests that may wait: one for each connection of the admin port. Further ones are refused.
const QUEUE_MAX: usize = 100;
/// Requests that are worked on at a time.
const REQUESTS_MAX: usize = 16;

/// Serves the console on the broker's admin port, if it has one and is to. The thread ends with that port.
pub(super) fn start(broker: &Broker, config: &Config) -> io::Result<()> {
    let Some(site) = Site::of(broker, config) else { return Ok(()) };
    let scheme = if site.has_tls { "https" } else { "http" };
    let url = broker.admin_address().map(|address| format!("{scheme}://{address}/"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (console, requests) = mpsc::channel(QUEUE_MAX);
    let serve = move || LocalSet::new().block_on(&runtime, serve(site, requests));
    std::thread::Builder::new().name("console".to_owned()).spawn(serve)?;
    broker.mount(console);
    tracing::info!(url, "the console is served");
    Ok(())
}

async fn serve(site: Site, mut requests: mpsc::Receiver<(Request, oneshot::Sender<Response>)>) {
    let (desk, mut tasks) = (Rc::new(Desk::new(site)), JoinSet::new());
    let mut logins = JoinSet::new();
    let mut sweeps = tokio::time::interval(sessions::CLIENT_KEPT);
    loop {
        tokio::select! {
            biased;
            Some(_) = tasks.join_next() => {}
            Some(_) = logins.join_next() => {}
            _ = sweeps.tick() => desk.sweep(),
            next = requests.recv(), if tasks.len() < REQUESTS_MAX => {
                let Some((request, answer)) = next else { return };
                let desk = Rc::clone(&desk);
                let is_small = announced_bytes(request.body()).is_some_and(|bytes| bytes <= SMALL_BODY_BYTES);
                // Failed logins are delayed, so they must not take the places of other requests.
                let set = if is_small && request.uri().path() == "/sign-in" { &mut logins } else { &mut tasks };
                set.spawn_local(respond(desk, request, answer));
            }
        }
    }
}

async fn respond(desk: Rc<Desk>, mut request: Request, mut answer: oneshot::Sender<Response>) {
    let (is_there, presence) = watch::channel(());
    request.extensions_mut().insert(login_limits::Presence(presence));
    let mut work = Box::pin(desk.answer(request));
    tokio::select! {
        biased;
        () = answer.closed() => drop(is_there),
        response = &mut work => return drop(answer.send(response)),
    }
    // A change is carried out to its end, even if the browser has gone.
    work.await;
}
