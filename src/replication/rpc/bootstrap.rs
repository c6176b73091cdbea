//! Decides whether a broker with an empty data directory creates a cluster, joins one, or waits.
//!
//! One seed list never produces two clusters. The seed with the lowest id creates the cluster, and
//! only once every seed responds, has the same seed list, and belongs to no cluster. A broker that
//! is not a seed never creates a cluster. If any seed already belongs to a cluster, the broker
//! joins that cluster.

use std::collections::BTreeMap;

use ottla_base::ids::BrokerId;

use crate::messages::Introduction;

/// The next bootstrap action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapStep {
    /// Create a cluster.
    Found,
    /// Join a cluster through one of its brokers.
    Join {
        /// The address of the broker to join through.
        address: String,
        /// The cluster's id.
        cluster_id: String,
    },
    /// Query the seeds again shortly. The string is the reason, for operators.
    Wait(String),
}

/// A misconfiguration that retrying cannot resolve.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// The seeds belong to two different clusters.
    #[error(
        "cluster.seeds lists brokers of two different clusters: {first} at {first_at} and \
         {second} at {second_at}"
    )]
    TwoClusters {
        /// The first cluster's id.
        first: String,
        /// The address of a broker in the first cluster.
        first_at: String,
        /// The second cluster's id.
        second: String,
        /// The address of a broker in the second cluster.
        second_at: String,
    },
    /// A seed has a different `cluster.name`.
    #[error("the broker at {at} belongs to cluster {theirs:?}, but cluster.name is {mine:?}")]
    OtherName {
        /// The seed's address.
        at: String,
        /// The seed's cluster name.
        theirs: String,
        /// This broker's configured cluster name.
        mine: String,
    },
    /// Another broker has the same id as this broker.
    #[error("the broker at {at} also has id {id}: give each broker a unique broker.id")]
    SameId {
        /// The other broker's address.
        at: String,
        /// The duplicate broker id.
        id: BrokerId,
    },
}

/// Returns the next bootstrap action. `answers` maps each seed's address to its response, or to
/// `None` if it did not respond.
///
/// # Errors
/// Fails on a misconfiguration that an operator must fix.
pub fn step(
    me: &Introduction,
    answers: &BTreeMap<String, Option<Introduction>>,
) -> Result<BootstrapStep, BootstrapError> {
    let mut cluster: Option<(&str, &str)> = None;
    for (at, seed) in answers
        .iter()
        .filter_map(|(at, answer)| Some((at.as_str(), answer.as_ref()?)))
    {
        if seed.cluster_name != me.cluster_name {
            let (theirs, mine) = (seed.cluster_name.clone(), me.cluster_name.clone());
            return Err(BootstrapError::OtherName {
                at: at.to_owned(),
                theirs,
                mine,
            });
        }
        let Some(id) = seed.cluster_id.as_deref() else {
            if seed.broker == me.broker && seed.directory != me.directory {
                return Err(BootstrapError::SameId {
                    at: at.to_owned(),
                    id: me.broker,
                });
            }
            continue;
        };
        match cluster {
            Some((first, first_at)) if first != id => {
                return Err(BootstrapError::TwoClusters {
                    first: first.to_owned(),
                    first_at: first_at.to_owned(),
                    second: id.to_owned(),
                    second_at: at.to_owned(),
                });
            }
            _ => cluster = Some((id, at)),
        }
    }

    if let Some((cluster_id, address)) = cluster {
        return Ok(BootstrapStep::Join {
            address: address.to_owned(),
            cluster_id: cluster_id.to_owned(),
        });
    }

    if let Some((silent, _)) = answers.iter().find(|(_, answer)| answer.is_none()) {
        return Ok(BootstrapStep::Wait(format!(
            "the seed {silent} is not responding"
        )));
    }
    let seeds = || {
        answers
            .iter()
            .filter_map(|(at, answer)| Some((at, answer.as_ref()?)))
    };
    let mine = sorted(&me.seeds);
    if let Some((at, _)) = seeds().find(|(_, seed)| sorted(&seed.seeds) != mine) {
        return Ok(BootstrapStep::Wait(format!(
            "the seed {at} has a different seed list: cluster.seeds must be the same on every seed"
        )));
    }

    match seeds().map(|(_, seed)| seed).min_by_key(|seed| seed.broker) {
        Some(lowest) if lowest.directory == me.directory => Ok(BootstrapStep::Found),
        Some(lowest) => Ok(BootstrapStep::Wait(format!(
            "broker {} will bootstrap the cluster",
            lowest.broker
        ))),
        None => Ok(BootstrapStep::Wait("there are no seeds".to_owned())),
    }
}

/// Returns a seed whose name appears to resolve to the wrong broker. The intended broker is then
/// missing from the responses and might create a second cluster. The name could also be a harmless
/// alias, so the caller only waits for a limited time.
#[must_use]
pub fn misdirected<'a>(
    me: &Introduction,
    answers: &'a BTreeMap<String, Option<Introduction>>,
) -> Option<&'a str> {
    let seeds = || {
        answers
            .iter()
            .filter_map(|(at, answer)| Some((at, answer.as_ref()?)))
    };
    let names_are_addresses = me.seeds.contains(&me.address);
    let is_suspect = |(at, seed): &(&String, &Introduction)| {
        let answers_twice =
            seeds().any(|(other, again)| other != *at && again.directory == seed.directory);
        seed.address != **at && (names_are_addresses || answers_twice)
    };
    seeds().find(is_suspect).map(|(at, _)| at.as_str())
}

fn sorted(seeds: &[String]) -> Vec<&str> {
    let mut seeds: Vec<&str> = seeds.iter().map(String::as_str).collect();
    seeds.sort_unstable();
    seeds
}

#[cfg(test)]
mod tests {
    use ottla_state::metadata::{ClusterVersion, DirectoryId};

    use super::*;

    fn broker(id: i32) -> Introduction {
        Introduction {
            broker: BrokerId(id),
            directory: DirectoryId([u8::try_from(id).unwrap(); 16]),
            cluster_id: None,
            cluster_name: "ottla".to_owned(),
            address: at(id),
            seeds: vec![at(1), at(2), at(3)],
            newest: ClusterVersion::NEWEST,
            oldest: ClusterVersion::OLDEST_SERVED,
        }
    }

    fn at(id: i32) -> String {
        format!("broker-{id}:9192")
    }

    fn answers(
        all: impl IntoIterator<Item = Introduction>,
    ) -> BTreeMap<String, Option<Introduction>> {
        all.into_iter()
            .map(|it| (it.address.clone(), Some(it)))
            .collect()
    }

    fn of(id: i32, cluster: &str) -> Introduction {
        Introduction {
            cluster_id: Some(cluster.to_owned()),
            ..broker(id)
        }
    }

    #[test]
    fn the_lowest_seed_bootstraps_when_all_seeds_are_reachable_and_empty() {
        let all = answers([1, 2, 3].map(broker));
        let steps = [1, 2, 3].map(|id| step(&broker(id), &all).unwrap());
        assert_eq!(steps[0], BootstrapStep::Found);
        assert!(
            steps[1..]
                .iter()
                .all(|step| matches!(step, BootstrapStep::Wait(_))),
            "{steps:?}"
        );
    }

    #[test]
    fn bootstrap_waits_while_a_seed_is_unreachable_or_has_a_different_seed_list() {
        let mut all = answers([1, 2].map(broker));
        all.insert(at(3), None);
        assert_eq!(
            step(&broker(1), &all),
            Ok(BootstrapStep::Wait(
                "the seed broker-3:9192 is not responding".to_owned()
            ))
        );
        let other = Introduction {
            seeds: vec![at(3), at(2)],
            ..broker(3)
        };
        assert!(
            matches!(step(&broker(1), &answers([broker(1), broker(2), other])), Ok(BootstrapStep::Wait(why)) if why.contains("different seed list"))
        );
    }

    #[test]
    fn a_seed_address_that_reaches_the_wrong_broker_is_detected() {
        let mut all = answers([1, 2, 3].map(broker));
        assert_eq!(misdirected(&broker(2), &all), None);
        for other in [2, 3, 4] {
            all.insert(at(1), Some(broker(other)));
            assert_eq!(step(&broker(2), &all), Ok(BootstrapStep::Found));
            assert_eq!(misdirected(&broker(2), &all), Some(at(1).as_str()));
        }
    }

    #[test]
    fn a_non_seed_broker_never_bootstraps_a_cluster() {
        let mut newcomer = broker(0);
        newcomer.seeds = vec![at(1), at(2), at(3)];
        assert!(matches!(
            step(&newcomer, &answers([1, 2, 3].map(broker))),
            Ok(BootstrapStep::Wait(_))
        ));
    }

    #[test]
    fn a_broker_that_finds_a_cluster_joins_it() {
        let mut all = answers([broker(1), of(2, "c")]);
        all.insert(at(3), None);
        assert_eq!(
            step(&broker(1), &all),
            Ok(BootstrapStep::Join {
                address: at(2),
                cluster_id: "c".to_owned()
            })
        );
        // A broker that lost its data rejoins, even though its own seed address does not respond.
        assert_eq!(
            step(&broker(3), &all),
            Ok(BootstrapStep::Join {
                address: at(2),
                cluster_id: "c".to_owned()
            })
        );
    }

    #[test]
    fn conflicting_cluster_ids_cluster_names_or_broker_ids_are_errors() {
        let two = step(&broker(1), &answers([broker(1), of(2, "c"), of(3, "d")]));
        assert!(
            matches!(two, Err(BootstrapError::TwoClusters { .. })),
            "{two:?}"
        );
        let named = Introduction {
            cluster_name: "staging".to_owned(),
            ..broker(2)
        };
        assert!(matches!(
            step(&broker(1), &answers([named])),
            Err(BootstrapError::OtherName { .. })
        ));
        let twin = Introduction {
            directory: DirectoryId([9; 16]),
            address: at(2),
            ..broker(1)
        };
        assert!(matches!(
            step(&broker(1), &answers([broker(1), twin])),
            Err(BootstrapError::SameId { .. })
        ));
    }
}
