//! The objects that say which cluster may write to a prefix, and the check against them.

use ottla_base::printable::shown;
use prost::Message;
use tokio::time::Instant;

use super::{Bucket, FAILURE_PAUSE, LIST_PAGE, OWNERSHIP_LEASE};
use crate::envelope;
use crate::names::{OWNERS, lease_name, owner_name};
use crate::object_store::{PutMode, StoreError, StoreFuture};

/// The number of leases that stay, so that the PUT of a copy that has just fallen behind fails.
const LEASES_KEPT: usize = 16;

/// The cluster that may write to a prefix.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Owner {
    /// The number of clusters that have owned the prefix, including this one.
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    /// The cluster's id. Empty if the object is damaged.
    #[prost(string, tag = "2")]
    pub cluster_id: String,
    /// A random number that the cluster's controller also stores.
    #[prost(fixed64, tag = "3")]
    pub token: u64,
}

/// The newest owner, with its leases.
#[derive(Clone, Debug)]
pub struct Owners {
    /// The owner of the highest generation.
    pub newest: Owner,
    /// The generation and number of each lease, in ascending order.
    leases: Vec<(u32, u64)>,
}

impl Owners {
    /// Returns the number of the owner's newest lease, or 0.
    #[must_use]
    pub fn newest_lease(&self) -> u64 {
        let last = self
            .leases
            .last()
            .filter(|it| it.0 == self.newest.generation);
        last.map_or(0, |it| it.1)
    }
}

/// Distinguishes the cluster that has the owner's token from copies of it.
pub trait HistoryCheck: Send + Sync {
    /// Fails unless this broker's history may write.
    fn confirm<'a>(&'a self, bucket: &'a Bucket, owners: &'a Owners) -> StoreFuture<'a, ()>;

    /// Returns whether this cluster is itself changing to `token`.
    fn is_changing_to(&self, token: u64) -> bool;
}

impl Bucket {
    /// Adds a step to the ownership check. Only the first call counts.
    pub fn set_history_check(&self, check: Box<dyn HistoryCheck>) {
        self.history.get_or_init(|| check);
    }

    /// Returns the generation that this cluster was last seen to own, or why it did not.
    #[must_use]
    pub fn verdict(&self) -> Option<Result<u32, String>> {
        self.state.lock().verdict.clone()
    }

    /// Makes the next write check the ownership again.
    pub fn expire_check(&self) {
        self.state.lock().lease = None;
    }

    /// Returns the value of a lease.
    pub async fn read_lease(&self, generation: u32, number: u64) -> Result<u64, StoreError> {
        let name = lease_name(generation, number);
        let body = match self.get_sealed(&name).await {
            Err(StoreError::Corrupt(_)) => None,
            body => body?.first_chunk().copied(),
        };
        body.map(u64::from_be_bytes)
            .ok_or_else(|| StoreError::NotOwner(self.damaged(&name)))
    }

    /// Tries to create a lease. Returns its value, which differs if another history came first.
    pub async fn create_lease(
        &self,
        generation: u32,
        number: u64,
        value: u64,
    ) -> Result<u64, StoreError> {
        let (name, object) = (
            lease_name(generation, number),
            envelope::seal(&value.to_be_bytes()),
        );
        match self.put_unchecked(&name, object, PutMode::Create).await {
            Err(StoreError::Exists(_)) => self.read_lease(generation, number).await,
            outcome => outcome.map(|()| value),
        }
    }

    /// Deletes superseded leases, several at a time. Only for the broker that has created the newest.
    pub async fn delete_old_leases(&self, owners: &Owners) -> Result<(), StoreError> {
        let old = owners.leases.iter().rev().skip(LEASES_KEPT).take(LIST_PAGE);
        let names: Vec<String> = old.map(|it| lease_name(it.0, it.1)).collect();
        if names.len() < LEASES_KEPT {
            return Ok(());
        }
        self.request(0, |it| &mut it.deletes, || self.store.delete(&names))
            .await
    }

    fn damaged(&self, name: &str) -> String {
        format!(
            "object {name} in {} is missing or damaged: if this cluster should own the prefix, run \
             `ottla cluster restore --take-over`",
            self.location()
        )
    }

    /// Reads the prefix's owner, or returns `None` if no cluster has used the prefix.
    pub async fn read_owner(&self) -> Result<Option<Owner>, StoreError> {
        Ok(self.read_owners().await?.map(|it| it.newest))
    }

    /// Like [`Bucket::read_owner`], with the leases.
    pub async fn read_owners(&self) -> Result<Option<Owners>, StoreError> {
        let names = self.list_all(OWNERS, None).await?;
        let leases = names.iter().filter_map(|it| {
            let (generation, number) = it.name.split_once('-')?;
            Some((generation.parse().ok()?, number.parse().ok()?))
        });
        let leases: Vec<(u32, u64)> = leases.collect();
        let generations = names.iter().filter_map(|it| it.name.parse().ok());
        let Some(generation) = generations.chain(leases.last().map(|it| it.0)).max() else {
            return Ok(None);
        };
        let newest = self.read_owner_of(generation).await?;
        Ok(Some(Owners { newest, leases }))
    }

    async fn read_owner_of(&self, generation: u32) -> Result<Owner, StoreError> {
        let body = StoreError::unless_bad(self.get_sealed(&owner_name(generation)).await)?;
        let owner = body.and_then(|it| Owner::decode(it).ok());
        // A damaged object must not prevent a restore or a take-over.
        let unknown = Owner {
            generation,
            ..Owner::default()
        };
        Ok(owner
            .filter(|it| it.generation == generation)
            .unwrap_or(unknown))
    }

    /// Tries to make this cluster the owner of `generation`. Returns the owner of that generation,
    /// which has another token if a different attempt came first.
    pub async fn claim(&self, generation: u32, token: u64) -> Result<Owner, StoreError> {
        let cluster_id = self.cluster_id.clone();
        let owner = Owner {
            generation,
            cluster_id,
            token,
        };
        let (name, object) = (
            owner_name(generation),
            envelope::seal(&owner.encode_to_vec()),
        );
        match self.put_unchecked(&name, object, PutMode::Create).await {
            Ok(()) => Ok(owner),
            Err(StoreError::Exists(_)) => self.read_owner_of(generation).await,
            Err(error) => Err(error),
        }
    }

    fn lease(&self) -> Option<Result<u32, StoreError>> {
        let state = self.state.lock();
        let (outcome, until) = state.lease.as_ref()?;
        (Instant::now() < *until).then(|| outcome.clone())
    }

    /// Checks that this cluster owns the prefix, and returns its generation.
    pub async fn generation(&self) -> Result<u32, StoreError> {
        if let Some(outcome) = self.lease() {
            return outcome;
        }
        let _checking = self.checking.lock().await;
        if let Some(outcome) = self.lease() {
            return outcome;
        }

        let (claim, started) = (self.state.lock().claim, Instant::now());
        let outcome = match self.confirm(claim).await {
            Ok(_) if started.elapsed() >= OWNERSHIP_LEASE => Err(StoreError::Unavailable(format!(
                "{} is too slow to confirm that this cluster owns it",
                self.location()
            ))),
            outcome => outcome,
        };
        let until = match &outcome {
            Ok(_) | Err(StoreError::NotOwner(_)) => started + OWNERSHIP_LEASE,
            Err(_) => Instant::now() + FAILURE_PAUSE,
        };
        let mut state = self.state.lock();
        if state.claim == claim {
            state.lease = Some((outcome.clone(), until));
            match &outcome {
                Ok(generation) => state.verdict = Some(Ok(*generation)),
                Err(StoreError::NotOwner(why)) => state.verdict = Some(Err(why.clone())),
                Err(_) => {}
            }
        }
        outcome
    }

    async fn confirm(&self, claim: Option<u64>) -> Result<u32, StoreError> {
        let owners = self.check_token(claim).await?;
        if let Some(history) = self.history.get() {
            history.confirm(self, &owners).await?;
        }
        Ok(owners.newest.generation)
    }

    /// Checks that the owner has this cluster's id and the token `claim`. Writes nothing.
    pub async fn check_token(&self, claim: Option<u64>) -> Result<Owners, StoreError> {
        let (location, owners) = (self.location(), self.read_owners().await?);
        let is_own = |it: &Owner| it.cluster_id == self.cluster_id && Some(it.token) == claim;
        let is_next = |owner: &Owner| {
            owner.cluster_id == self.cluster_id
                && self
                    .history
                    .get()
                    .is_some_and(|it| it.is_changing_to(owner.token))
        };
        let owner = match owners {
            Some(owners) if is_own(&owners.newest) => return Ok(owners),
            Some(Owners { newest, .. }) if is_next(&newest) => {
                let why = format!("this cluster is renewing its claim on {location}");
                return Err(StoreError::Unavailable(why));
            }
            other => other.map(|it| it.newest),
        };
        Err(StoreError::NotOwner(match owner {
            Some(owner) if owner.cluster_id.is_empty() => {
                self.damaged(&owner_name(owner.generation))
            }
            Some(owner) if owner.cluster_id != self.cluster_id => format!(
                "{location} belongs to cluster {}, so this cluster only reads it: set another \
                 storage.url, or run `ottla cluster restore --take-over`",
                shown(&owner.cluster_id)
            ),
            _ if claim.is_none() => format!("this cluster has not claimed {location} yet"),
            Some(_) => format!(
                "another copy of this cluster has taken over {location}, so this one only reads \
                 it: set another storage.url, or stop the other copy and run `ottla cluster \
                 restore --take-over`"
            ),
            None => format!(
                "{location} is not the prefix that this cluster has been using: give all brokers \
                 the same storage.url, or move to it with `ottla cluster restore --take-over`"
            ),
        }))
    }

    pub(super) async fn check_generation(&self, expected: u32) -> Result<(), StoreError> {
        if self.generation().await? == expected {
            return Ok(());
        }
        let why = format!("{} was taken over during the request", self.location());
        Err(StoreError::NotOwner(why))
    }
}
