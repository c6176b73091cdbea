//! The acceptor's side of Kerberos V5 (RFC 4120) as a GSS-API mechanism (RFC 4121) for SASL
//! (RFC 4752). It needs only a keytab, and never contacts the KDC (decision 21).

mod der;
mod exchange;
pub(crate) mod forge;
mod key;
mod keytab;
mod refusal;
mod replay;
mod ticket;
mod wrap;

#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use exchange::{Exchange, Step};
use keytab::Keytab;
use ottla_base::ids::Timestamp;
use ottla_base::sync::Mutex;
use ottla_config::Kerberos;
use ottla_config::reloaded::Reloaded;
pub(crate) use refusal::Refusal;
use replay::ReplayCache;

/// A broker's keys, name rules and replay cache.
pub(crate) struct Acceptor {
    kerberos: Kerberos,
    keytab: Reloaded<Keytab>,
    replays: Mutex<ReplayCache>,
}

impl Acceptor {
    /// Loads the keytab, if one is configured. Performs blocking I/O.
    pub(crate) fn open(kerberos: &Kerberos, now: Timestamp) -> Result<Option<Self>, String> {
        let Some(path) = kerberos.keytab.clone() else {
            return Ok(None);
        };
        let service = kerberos.service_name.clone();
        let parse = move |files: &[Vec<u8>]| Keytab::parse(&files[0], &service);
        Ok(Some(Self {
            kerberos: kerberos.clone(),
            keytab: Reloaded::open("kerberos.keytab", vec![path], parse)?,
            replays: Mutex::new(ReplayCache::new(now)),
        }))
    }

    /// Reloads the keytab. Returns `false` if it cannot be used. Performs blocking I/O.
    pub(crate) fn reload(&self) -> bool {
        self.keytab.reload()
    }

    fn keytab(&self) -> Arc<Keytab> {
        self.keytab.get()
    }

    fn skew_ms(&self) -> i64 {
        i64::from(self.kerberos.clock_skew_seconds) * 1000
    }
}
