//! Serves the Kafka requests that another broker sends through the inter-broker port (decision 47).

use std::sync::Arc;

use ottla_config::{ClientCertificates, Listener, Protocol};
use ottla_net::{BoxFuture, Connection};

use crate::admission::AdmittedConnection;
use crate::connection;
use crate::context::Context;
use crate::listener::{OpenListener, TUNNEL};
use crate::session::Session;
use crate::stop::ShutdownSignal;

/// Serves a connection as a super user's, because its caller can already change the metadata. Responses
/// name the brokers' inter-broker addresses.
pub fn serve(context: Arc<Context>, connection: Connection) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let advertised = context.listeners[0].advertised.clone();
        let listener = OpenListener {
            config: Listener {
                name: TUNNEL.to_owned(),
                listen: advertised.clone(),
                advertise: None,
                protocol: Protocol::Plaintext,
                client_certificates: ClientCertificates::None,
            },
            advertised,
            strangers: 0.into(),
            proxies: Vec::new(),
        };
        let mut principal = context.security.principal(TUNNEL);
        principal.is_super = true;
        let admitted = AdmittedConnection {
            connection,
            session: Session::new(Arc::new(listener), principal, None),
            sign_in: Box::default(),
        };
        // The connection ends with the inter-broker port.
        if let Err(error) = connection::serve(context, admitted, &ShutdownSignal::default()).await {
            tracing::debug!(%error, "a broker's Kafka connection failed");
        }
    })
}
