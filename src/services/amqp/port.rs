//! Accepts connections.

use std::pin::pin;
use std::sync::Arc;

use ottla_http_server::port::accept_tls;
use ottla_net::Listener;
use ottla_server::ACCEPT_BACKOFF;
use tokio::task::JoinSet;

use crate::callers::Callers;
use crate::driver;

/// The connections beyond `amqp.connections` that are accepted, so that they learn of the limit.
const SURPLUS_MAX: usize = 64;

/// Serves the port until the service stops. `tls` is set if it uses TLS.
pub(crate) async fn accept(
    callers: Arc<Callers>,
    listener: Box<dyn Listener>,
    tls: Option<Option<ottla_config::Listener>>,
) {
    let (service, mut connections, tls) = (&callers.service, JoinSet::new(), Arc::new(tls));
    let mut stopped = pin!(service.stopping.wait());
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut stopped => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        let Ok(mut connection) = accepted else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        if connections.len() >= service.clients.connections_max + SURPLUS_MAX {
            continue;
        }
        let (callers, tls) = (Arc::clone(&callers), Arc::clone(&tls));
        connections.spawn(async move {
            if let Some(listener) = &*tls {
                let secured = accept_tls(
                    &callers.service.context.security,
                    listener.as_ref(),
                    connection,
                );
                let Some((secured, _)) = Box::pin(secured).await else {
                    return;
                };
                connection = secured;
            }
            driver::run(callers, connection).await;
        });
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}
