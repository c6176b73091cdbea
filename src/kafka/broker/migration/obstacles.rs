//! Decides whether a migration may go ahead, and names the steps that remove each obstacle.

use ottla_base::ids::{BrokerId, ReplicaId};
use ottla_base::list::abbreviated;
use ottla_config::MigrationEffect;
use ottla_state::metadata::{ClusterMetadata, ClusterVersion, MigrationEffects, Topic};

use super::peers::{PeerRelease, Peers};

const NAMES_MAX: usize = 50;

/// Returns why the cluster that `metadata` describes cannot migrate now, if it cannot.
pub(super) fn obstacles(
    metadata: &ClusterMetadata,
    me: BrokerId,
    peers: &Peers,
    accepted: &[MigrationEffect],
) -> Option<String> {
    let registered = metadata.brokers().map(|(id, _)| id).filter(|id| *id != me);
    let mut found = of_brokers(registered, peers);
    found.extend(of_only_copies(metadata.topics(), |id| {
        id == me || peers.0.contains_key(&id)
    }));
    if let Err(refusal) = metadata.check_upgrade(ClusterVersion::OLDEST_SERVED) {
        found.push(format!("{} Use the old release for that", refusal.message));
    }
    found.extend(of_effects(&metadata.migration_effects(), accepted));
    (!found.is_empty()).then(|| found.join("; "))
}

fn of_brokers(registered: impl Iterator<Item = BrokerId>, peers: &Peers) -> Vec<String> {
    let subject = |brokers: Vec<BrokerId>, one, many| match brokers[..] {
        [] => None,
        [only] => Some(format!("broker {only} {one}")),
        _ => Some(format!(
            "brokers {} {many}",
            abbreviated(&brokers, NAMES_MAX)
        )),
    };
    let older = peers.0.iter().filter(|(_, it)| **it == PeerRelease::Older);
    let older = subject(older.map(|(id, _)| *id).collect(), "runs", "run").map(|who| {
        format!(
            "{who} an older release: start all brokers with this one, or go back to the old \
             release here. A cluster that runs 0.4.0 can also keep serving: run its `ottla \
             cluster upgrade --apply`"
        )
    });
    let offline = registered.filter(|id| !peers.0.contains_key(id));
    let offline = subject(offline.collect(), "is", "are").map(|who| {
        format!(
            "{who} offline or empty: every broker must start with its data, so check its volume. If one is \
             lost, start the others with the old release or 0.4.0, and replace it with an empty broker of the \
             same id, or drain and remove it"
        )
    });
    older.into_iter().chain(offline).collect()
}

/// Names the topics that would lose records if the missing brokers were replaced. Below cluster
/// version 17, nothing stops that.
fn of_only_copies<'a>(
    all: impl Iterator<Item = &'a Topic>,
    is_present: impl Fn(BrokerId) -> bool,
) -> Option<String> {
    let is_missing = |replicas: &Vec<ReplicaId>| !replicas.iter().any(|it| is_present(it.broker));
    let affected = all.filter(|it| it.partitions.iter().any(is_missing));
    let topics = topics(&Vec::from_iter(affected.map(|it| it.name.clone())))?;
    Some(format!(
        "partitions of {topics} have no other replica, so a replacement loses their records"
    ))
}

fn topics(names: &[String]) -> Option<String> {
    match names {
        [] => None,
        [only] => Some(format!("topic {only}")),
        _ => Some(format!("topics {}", abbreviated(names, NAMES_MAX))),
    }
}

fn of_effects(effects: &MigrationEffects, accepted: &[MigrationEffect]) -> Vec<String> {
    let compaction = topics(&effects.compacted).map(|topics| {
        format!(
            "compaction would start on {topics}, and delete all but the latest record of each \
             key: change cleanup.policy with the old release"
        )
    });
    let elections = topics(&effects.unclean).map(|topics| {
        format!(
            "unclean leader elections would begin on {topics}, and can lose acknowledged records: \
             turn off unclean.leader.election.enable with the old release"
        )
    });
    let bucket = effects.claims_bucket.then(|| {
        "this cluster would claim its prefix in the object store, and lock out any copy of the \
         cluster that shares it: if this one is a copy, go back to the old release"
            .to_owned()
    });

    let all = [
        (MigrationEffect::Compaction, compaction),
        (MigrationEffect::UncleanElection, elections),
        (MigrationEffect::Bucket, bucket),
    ];
    // One flag must name every effect, including those that it names already.
    let present = all.iter().filter(|(_, what)| what.is_some());
    let flag = Vec::from_iter(present.map(|(effect, _)| effect.name())).join(",");
    let refused = all.into_iter().filter(|(it, _)| !accepted.contains(it));
    let mut found: Vec<String> = refused.filter_map(|(_, what)| what).collect();
    if !found.is_empty() {
        found.push(format!(
            "to accept that, which cannot be undone, restart this broker with `ottla serve \
             --migrate-accept {flag}` or with OTTLA_MIGRATE_ACCEPT={flag}"
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_and_offline_brokers_are_named() {
        let releases = [
            (2, PeerRelease::Waiting),
            (3, PeerRelease::Migrating),
            (4, PeerRelease::Older),
        ];
        let mut peers = Peers(releases.map(|(id, it)| (BrokerId(id), it)).into());
        let found = of_brokers((2..=6).map(BrokerId), &peers);
        assert_eq!(found.len(), 2);
        assert!(found[0].starts_with("broker 4 runs an older release"));
        assert!(found[1].starts_with("brokers 5, 6 are offline"));

        // This broker's copy of the metadata may not list an older broker yet.
        assert_eq!(of_brokers((2..=3).map(BrokerId), &peers), found[..1]);
        peers.0.remove(&BrokerId(4));
        assert!(of_brokers((2..=3).map(BrokerId), &peers).is_empty());
    }

    #[test]
    fn a_topic_is_named_if_a_partition_has_replicas_only_on_missing_brokers() {
        let topic = |name: &str, partitions: &[&[i32]]| {
            let replica = |id: &i32| ReplicaId {
                broker: BrokerId(*id),
                incarnation: ottla_base::ids::Incarnation(0),
            };
            Topic {
                id: ottla_base::ids::TopicId([1; 16]),
                name: name.to_owned(),
                partitions: partitions
                    .iter()
                    .map(|it| it.iter().map(replica).collect())
                    .collect(),
                configs: Default::default(),
            }
        };
        let all = [topic("logs", &[&[1], &[3]]), topic("orders", &[&[1, 3]])];
        let found = of_only_copies(all.iter(), |id| id != BrokerId(3)).unwrap();
        assert!(
            found.starts_with("partitions of topic logs have"),
            "{found}"
        );
        assert_eq!(of_only_copies(all.iter(), |id| id != BrokerId(2)), None);
    }

    #[test]
    fn each_effect_needs_its_own_consent_and_the_advice_covers_all() {
        use MigrationEffect::{Bucket, Compaction, UncleanElection};
        let effects = MigrationEffects {
            compacted: vec!["prices".into()],
            unclean: vec!["clicks".into(), "logs".into()],
            claims_bucket: false,
        };
        let found = of_effects(&effects, &[Compaction, Bucket]);
        assert_eq!(found.len(), 2);
        assert!(found[0].contains("elections would begin on topics clicks, logs,"));
        assert!(found[1].contains("--migrate-accept compaction,unclean-election`"));
        assert!(of_effects(&effects, &[])[0].contains("start on topic prices,"));
        assert!(of_effects(&effects, &[UncleanElection, Compaction]).is_empty());
        assert!(of_effects(&MigrationEffects::default(), &[]).is_empty());
    }
}
