//! The web console on the admin port, for viewing and changing the cluster.
//!
//! Like the CLI, the console is a Kafka client, and it acts with the permissions of the signed-in
//! user. It runs on its own thread, so rendering a large page does not delay the broker's clients,
//! and a bug in a page fails only that request.

mod auth;
mod binary;
mod chart;
mod config_input;
mod confirmation;
mod decoding;
mod dialog;
mod dispatcher;
mod json;
mod lag;
mod layout;
mod login_limits;
mod page_request;
mod pages;
mod path_prefix;
mod record_data;
mod routes;
mod scan;
mod sessions;
mod show;
mod table;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use axum::extract::Request;
use axum::response::Response;
use dispatcher::Dispatcher;
use ottla_admin_port::{Console, SMALL_BODY_BYTES, announced_bytes};
use ottla_config::Config;
use ottla_http_server::site::{LocalBroker, Site};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinSet, LocalSet};

/// The maximum number of queued requests, one per connection of the admin port. Further requests
/// are rejected.
const QUEUE_MAX: usize = 100;
/// The maximum number of requests handled concurrently.
const REQUESTS_MAX: usize = 16;

/// Starts the console for the admin port at `address`, and passes it to `mount`. `is_local` is set if
/// that port listens only on loopback. The thread exits when the admin port closes.
pub fn start(
    broker: LocalBroker<'_>,
    config: &Config,
    address: SocketAddr,
    is_local: bool,
    mount: impl FnOnce(Console),
) -> io::Result<()> {
    let site = Site::new(broker, config, address.port(), is_local, config.admin.tls);
    let scheme = if site.has_tls { "https" } else { "http" };
    let url = format!("{scheme}://{address}/");

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (console, requests) = mpsc::channel(QUEUE_MAX);
    let serve = move || LocalSet::new().block_on(&runtime, serve(site, requests));
    std::thread::Builder::new()
        .name("console".to_owned())
        .spawn(serve)?;
    mount(console);
    tracing::info!(url, "serving the console");
    Ok(())
}

async fn serve(site: Site, mut requests: mpsc::Receiver<(Request, oneshot::Sender<Response>)>) {
    let (dispatcher, mut tasks) = (Rc::new(Dispatcher::new(site)), JoinSet::new());
    let mut logins = JoinSet::new();
    let mut sweeps = tokio::time::interval(sessions::CLIENT_TTL);
    loop {
        tokio::select! {
            biased;
            Some(_) = tasks.join_next() => {}
            Some(_) = logins.join_next() => {}
            _ = sweeps.tick() => dispatcher.sweep(),
            next = requests.recv(), if tasks.len() < REQUESTS_MAX => {
                let Some((request, answer)) = next else { return };
                let dispatcher = Rc::clone(&dispatcher);
                let is_small = announced_bytes(request.body()).is_some_and(|bytes| bytes <= SMALL_BODY_BYTES);
                // Failed logins are delayed, so logins must not use the slots of other requests.
                let set = if is_small && request.uri().path() == "/sign-in" { &mut logins } else { &mut tasks };
                set.spawn_local(respond(dispatcher, request, answer));
            }
        }
    }
}

async fn respond(
    dispatcher: Rc<Dispatcher>,
    mut request: Request,
    mut answer: oneshot::Sender<Response>,
) {
    let (connected, presence) = watch::channel(());
    request
        .extensions_mut()
        .insert(login_limits::DisconnectSignal(presence));
    let mut work = Box::pin(dispatcher.handle_request(request));
    tokio::select! {
        biased;
        () = answer.closed() => drop(connected),
        response = &mut work => return drop(answer.send(response)),
    }
    // Run the request to completion even if the browser has disconnected, so that a change is not
    // left half done.
    work.await;
}
