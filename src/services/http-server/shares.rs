//! Keeps one tenant from taking all of something that a port has a fixed amount of.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::sync::Mutex;

/// A tenant may hold this fraction.
const SHARE: usize = 4;

/// What each tenant other than the default one holds.
#[derive(Debug)]
pub struct Shares {
    most: usize,
    held: Mutex<BTreeMap<String, usize>>,
}

/// An amount that a tenant holds until this is dropped.
#[derive(Debug)]
pub struct Share(Option<(Arc<Shares>, String, usize)>);

impl Shares {
    /// Divides `total`.
    #[must_use]
    pub fn of(total: usize) -> Arc<Self> {
        Arc::new(Self {
            most: total.div_ceil(SHARE),
            held: Mutex::default(),
        })
    }

    /// Takes `amount` for the tenant with this namespace, unless that exceeds its share.
    #[must_use]
    pub fn take(self: &Arc<Self>, namespace: &str, amount: usize) -> Option<Share> {
        if namespace.is_empty() || amount == 0 {
            return Some(Share(None));
        }
        let mut all = self.held.lock();
        let total = all
            .get(namespace)
            .unwrap_or(&0)
            .checked_add(amount)
            .filter(|it| *it <= self.most)?;
        all.insert(namespace.to_owned(), total);
        Some(Share(Some((
            Arc::clone(self),
            namespace.to_owned(),
            amount,
        ))))
    }

    /// Takes the size of a request's body, or `most` if it is not announced.
    #[must_use]
    pub fn take_for(
        self: &Arc<Self>,
        namespace: &str,
        body: &axum::body::Body,
        most: usize,
    ) -> Option<Share> {
        let announced = axum::body::HttpBody::size_hint(body)
            .upper()
            .and_then(|it| it.try_into().ok());
        self.take(namespace, announced.unwrap_or(most).min(most))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if let Some((shares, namespace, amount)) = self.0.take() {
            let mut all = shares.held.lock();
            if let Some(rest) = all
                .remove(&namespace)
                .map(|it| it - amount)
                .filter(|it| *it > 0)
            {
                all.insert(namespace, rest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_holds_at_most_its_share() {
        let shares = Shares::of(8);
        let held = shares.take("a", 2);
        assert!(held.is_some() && shares.take("a", 1).is_none());
        assert!(shares.take("b", 2).is_some() && shares.take("", 8).is_some());
        drop(held);
        assert!(shares.held.lock().is_empty());
    }
}
