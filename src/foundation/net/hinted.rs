//! Reaches a peer at the IP address from which it has called, while DNS still has its old one
//! (decision 47).

use std::io;
use std::sync::Arc;

use crate::hints::Hints;
use crate::{BoxFuture, Connection, Listener, Network, first_to_answer};

/// A network that also tries a peer's last known IP address if its name does not answer.
pub struct HintedNetwork {
    inner: Arc<dyn Network>,
    hints: Hints,
}

impl HintedNetwork {
    /// `own_address` is the address that this broker advertises to its peers.
    #[must_use]
    pub fn new(inner: Arc<dyn Network>, own_address: String) -> Self {
        let hints = Hints::new(own_address);
        Self { inner, hints }
    }
}

impl Network for HintedNetwork {
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.bind(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        let Some(ways) = self.hints.ways(address) else {
            return self.inner.connect(address);
        };
        Box::pin(async move {
            let connect =
                |way: String| async move { Ok((way != address, self.inner.connect(&way).await?)) };
            let (is_hinted, connection) = first_to_answer(ways, connect).await?;
            if is_hinted {
                self.hints.record_stale_name(address);
            }
            Ok(connection)
        })
    }

    fn hints(&self) -> Option<&Hints> {
        Some(&self.hints)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, SocketAddr};

    use super::*;
    use crate::hints::DNS_CACHE_TIME;

    const NAME: &str = "broker-1:9192";
    const OLD: [u8; 4] = [10, 0, 0, 1];
    const NEW: [u8; 4] = [10, 0, 0, 2];

    /// Resolves every name to [`OLD`], where a host answers if the flag is set.
    struct StaleDns(bool);

    impl Network for StaleDns {
        fn bind<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
            unreachable!()
        }

        fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
            let peer: SocketAddr = address.parse().unwrap_or((OLD, 9192).into());
            if peer.ip() == IpAddr::from(OLD) && !self.0 {
                return Box::pin(std::future::pending());
            }
            Box::pin(std::future::ready(Ok(Connection {
                reader: Box::new(tokio::io::empty()),
                writer: Box::new(tokio::io::sink()),
                peer,
                probe: None,
            })))
        }
    }

    fn network(is_old_answering: bool) -> HintedNetwork {
        let network = HintedNetwork::new(Arc::new(StaleDns(is_old_answering)), String::new());
        network.hints.record_caller(NAME, NEW.into());
        network
    }

    async fn reached(network: &HintedNetwork) -> IpAddr {
        network.connect(NAME).await.unwrap().peer.ip()
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_with_a_stale_name_is_reached_and_counts_as_cached_for_a_while() {
        let network = network(false);
        assert!(!network.hints.may_be_cached(NAME));
        assert_eq!(reached(&network).await, IpAddr::from(NEW));
        assert!(network.hints.may_be_cached(NAME));
        tokio::time::advance(DNS_CACHE_TIME).await;
        assert!(!network.hints.may_be_cached(NAME));
    }

    #[tokio::test(start_paused = true)]
    async fn the_name_comes_first_and_a_wrong_broker_changes_the_order() {
        let network = network(true);
        for expected in [OLD, NEW, OLD] {
            assert_eq!(reached(&network).await, IpAddr::from(expected));
            network.hints.record_wrong_peer(NAME);
        }
    }
}
