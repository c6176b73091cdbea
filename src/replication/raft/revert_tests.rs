//! Tests a leader that resumes from a memory snapshot.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::SystemClock;
use ottla_base::flaws::Flaws;
use ottla_base::ids::BrokerId;
use tokio::time::timeout;

use crate::cluster_kit::Cluster;
use crate::node::cluster_clock::ClusterClock;
use crate::node::directory_witness::DirectoryWitness;

/// Broker 1 replicates over framed streams, and broker 3 over gRPC.
#[tokio::test(start_paused = true)]
async fn a_leader_sends_no_entry_to_a_follower_that_has_seen_it_at_a_later_point() {
    for (leader, followers) in [(1, [2, 3]), (3, [1, 2])] {
        let cluster = Cluster::start(3, 3).await;
        let witnesses = [leader, followers[0], followers[1]].map(|broker| {
            let witness = DirectoryWitness::open(cluster.journal(broker), [1; 16], Flaws::NONE);
            let clock = ClusterClock::new(Arc::new(SystemClock), Flaws::NONE);
            cluster.node(broker).watch_machine(&witness, &clock);
            witness.begin_run(1);
            witness
        });
        witnesses[0].store().await.unwrap();
        let term = cluster.elect(leader).await;
        cluster.propose(leader, term, "before").await.unwrap();

        let mut later = witnesses[0].read(|it| it.own.clone());
        later.version.count += 1;
        for (follower, witness) in followers.into_iter().zip(&witnesses[1..]) {
            let observed = witness.change(|it| it.observe(BrokerId(leader), &later));
            assert_eq!(observed, Ok(true));
            let link = cluster.node(leader).peers().link(BrokerId(follower));
            link.unwrap().break_off();
        }
        let index = cluster.group(leader).log().state().last.unwrap().index.0 + 1;
        let proposal = cluster.propose(leader, term, "reuses an index");
        let outcome = timeout(Duration::from_secs(5), proposal).await;

        assert!(!matches!(outcome, Ok(Ok(_))), "{outcome:?}");
        for follower in followers {
            let entries = cluster.entries(follower);
            let reused = entries.iter().find(|it| it.id.index.0 == index);
            assert!(reused.is_none_or(|it| it.id.term > term), "{reused:?}");
        }
        assert!(followers.contains(&cluster.elected().await.0));
    }
}
