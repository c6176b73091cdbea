//! Remembers the IP addresses from which peers have called (decision 47).

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ottla_base::sync::Mutex;
use tokio::time::Instant;

/// For how long DNS caches commonly keep the address of a pod.
pub(crate) const DNS_CACHE_TIME: Duration = Duration::from_secs(30);
/// More than the brokers of any cluster.
const HINTS_MAX: usize = 4_096;

/// The peers' last known IP addresses.
pub struct Hints {
    own_address: String,
    /// By advertised address.
    hints: Mutex<BTreeMap<String, Hint>>,
}

#[derive(Clone, Copy)]
struct Hint {
    address: SocketAddr,
    since: Instant,
    /// Whether the name has had another address, or has failed where this one worked.
    has_moved: bool,
    /// Whether it is tried before the name.
    is_first: bool,
}

impl Hints {
    /// `own_address` is the address that this broker advertises to its peers.
    #[must_use]
    pub fn new(own_address: String) -> Self {
        Self {
            own_address,
            hints: Mutex::default(),
        }
    }

    /// Returns the address that this broker advertises to its peers.
    #[must_use]
    pub fn own_address(&self) -> &str {
        &self.own_address
    }

    /// Records that the peer that advertises `advertised` has called from `ip`.
    pub fn record_caller(&self, advertised: &str, ip: IpAddr) {
        let port = advertised.rsplit_once(':').map(|(_, port)| port.parse());
        // A service mesh calls from the loopback address, and an IP address needs no hint.
        let is_useful = !ip.to_canonical().is_loopback()
            && advertised != self.own_address
            && advertised.parse::<SocketAddr>().is_err();
        let Some(Ok(port)) = port.filter(|_| is_useful) else {
            return;
        };
        let (address, mut hints) = (SocketAddr::new(ip.to_canonical(), port), self.hints.lock());
        let known = hints.get(advertised).map(|it| it.address);
        if known == Some(address) {
            return;
        }
        if hints.len() == HINTS_MAX {
            hints.clear();
        }
        let hint = Hint {
            address,
            since: Instant::now(),
            has_moved: known.is_some(),
            is_first: false,
        };
        hints.insert(advertised.to_owned(), hint);
    }

    /// Records that a connection to `advertised` has reached another broker, so that the next one takes
    /// the other way first.
    pub fn record_wrong_peer(&self, advertised: &str) {
        if let Some(hint) = self.hints.lock().get_mut(advertised) {
            hint.is_first = !hint.is_first;
        }
    }

    /// Returns whether clients may still resolve the peer's name to its previous address.
    #[must_use]
    pub fn may_be_cached(&self, advertised: &str) -> bool {
        let hint = self.hints.lock().get(advertised).copied();
        hint.is_some_and(|it| it.has_moved && it.since.elapsed() < DNS_CACHE_TIME)
    }

    /// Returns the name and the hinted address in the order in which to try them, if there is a hint.
    pub(crate) fn ways(&self, advertised: &str) -> Option<Vec<String>> {
        let hint = self.hints.lock().get(advertised).copied()?;
        // Behind NAT, the hint can lead anywhere.
        let mut ways = vec![advertised.to_owned(), hint.address.to_string()];
        ways.rotate_left(usize::from(hint.is_first));
        Some(ways)
    }

    /// Records that the hinted address has answered before the name.
    pub(crate) fn record_stale_name(&self, advertised: &str) {
        if let Some(hint) = self.hints.lock().get_mut(advertised) {
            hint.has_moved = true;
        }
    }
}
