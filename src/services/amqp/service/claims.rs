//! The client ids and subscriptions in use whose names hash to this broker.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::sync::Mutex;
use ottla_protocol::error_code::ErrorCode;
use ottla_queue::QueueError;

use crate::access::sha256;

/// The most claims of one tenant.
const CLAIMS_MAX: usize = 200_000;

type Name = [u8; 32];

struct Holder {
    owner: u64,
    connection: u64,
    namespace: String,
}

#[derive(Default)]
struct State {
    holders: BTreeMap<Name, Holder>,
    by_connection: BTreeSet<(u64, Name)>,
    counts: BTreeMap<String, usize>,
}

impl State {
    fn remove(&mut self, name: Name) {
        if let Some(holder) = self.holders.remove(&name) {
            self.by_connection.remove(&(holder.connection, name));
            self.counts
                .entry(holder.namespace)
                .and_modify(|it| *it -= 1);
        }
    }
}

#[derive(Default)]
pub(super) struct Claims(Mutex<State>);

impl Claims {
    /// The same owner may claim a name again, through another connection.
    pub(super) fn claim(
        &self,
        namespace: &str,
        name: &str,
        owner: u64,
        connection: u64,
    ) -> Result<(), QueueError> {
        let (name, mut state) = (sha256(&[namespace, name]), self.0.lock());
        if state.holders.get(&name).is_some_and(|it| it.owner != owner) {
            return Err(QueueError::new(
                ErrorCode::UNRELEASED_INSTANCE_ID,
                "The name is in use.",
            ));
        }
        state.remove(name);
        let count = state.counts.entry(namespace.to_owned()).or_default();
        if *count >= CLAIMS_MAX {
            let why = format!("A broker keeps {CLAIMS_MAX} client ids.");
            return Err(QueueError::new(ErrorCode::POLICY_VIOLATION, why));
        }
        *count += 1;
        let namespace = namespace.to_owned();
        state.holders.insert(
            name,
            Holder {
                owner,
                connection,
                namespace,
            },
        );
        state.by_connection.insert((connection, name));
        Ok(())
    }

    pub(super) fn unclaim(&self, namespace: &str, name: &str, owner: u64) {
        let (name, mut state) = (sha256(&[namespace, name]), self.0.lock());
        if state.holders.get(&name).is_some_and(|it| it.owner == owner) {
            state.remove(name);
        }
    }

    pub(super) fn close_connection(&self, connection: u64) {
        let (own, mut state) = (
            (connection, [0; 32])..=(connection, [u8::MAX; 32]),
            self.0.lock(),
        );
        while let Some(&(_, name)) = state.by_connection.range(own.clone()).next() {
            state.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_lasts_as_long_as_its_latest_connection_and_only_in_its_tenant() {
        let claims = Claims::default();
        let claim = |namespace, owner, connection| {
            claims.claim(namespace, "app", owner, connection).is_ok()
        };
        assert_eq!(
            [claim("", 1, 10), claim("", 2, 11), claim("@t.1/", 2, 11)],
            [true, false, true]
        );
        assert!(claim("", 1, 12));
        claims.close_connection(10);
        claims.unclaim("", "app", 2);
        assert!(!claim("", 2, 11));
        claims.close_connection(12);
        assert!(claim("", 2, 11));
    }
}
