use std::collections::BTreeSet;

use ottla_base::ids::{BrokerId, PartitionIndex, TopicId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::liveness::{BEAT_EVERY, HeartbeatResponse, LEASE};

const ME: BrokerId = BrokerId(1);
const BOOT: u64 = 9;
const PEERS: [BrokerId; 2] = [BrokerId(2), BrokerId(3)];
const GROUP: PartitionId = PartitionId {
    topic: TopicId([7; 16]),
    partition: PartitionIndex(0),
};

/// Creates the failure detector of a broker that claims a group with three voters.
fn leader() -> SharedLiveness {
    let mut liveness = Liveness::new(ME, BOOT, Duration::ZERO);
    for peer in PEERS {
        liveness.add_peer(peer, Duration::ZERO);
    }
    liveness.open(GROUP, voters(&PEERS), Vec::new(), None);
    liveness.claim(GROUP, Term(1));
    SharedLiveness::new(liveness)
}

fn voters(peers: &[BrokerId]) -> Vec<BTreeSet<BrokerId>> {
    vec![peers.iter().copied().chain([ME]).collect()]
}

/// Returns an acknowledgment of all claims.
fn ack(sent: Duration) -> HeartbeatResponse {
    crate::liveness::tests::response(BOOT, sent, u64::MAX, vec![GROUP])
}

fn check_under_lock(shared: &SharedLiveness, lease: &CachedLease, now: Duration) -> Option<Term> {
    let liveness = shared.lock();
    let term = liveness.serving(GROUP, now)?;
    liveness.cache(lease, term, now);
    Some(term)
}

#[test]
fn acknowledgments_renew_a_cached_lease_until_they_stop() {
    let (shared, lease) = (leader(), CachedLease::new(GROUP));
    let mut now = Duration::ZERO;
    shared.lock().handle_response(PEERS[0], ack(now), now);
    assert_eq!(shared.cached_term(&lease, now), None);
    assert_eq!(check_under_lock(&shared, &lease, now), Some(Term(1)));

    for _ in 0..20 {
        now += BEAT_EVERY;
        shared.lock().handle_response(PEERS[0], ack(now), now);
        assert_eq!(shared.cached_term(&lease, now), Some(Term(1)));
    }
    let last_moment = now + LEASE - Duration::from_nanos(1);
    assert_eq!(shared.cached_term(&lease, last_moment), Some(Term(1)));
    assert_eq!(shared.cached_term(&lease, now + LEASE), None);
}

#[test]
fn a_cached_lease_always_agrees_with_the_failure_detector() {
    let mut hits = 0;
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let (shared, lease) = (leader(), CachedLease::new(GROUP));
        let (mut now, mut term) = (Duration::from_secs(1), Term(1));
        for _ in 0..200 {
            now += Duration::from_millis(random.random_range(1..150));
            let peer = PEERS[random.random_range(0..PEERS.len())];
            let mut ack = ack(now - Duration::from_millis(random.random_range(0..100)));
            let mut liveness = shared.lock();
            match random.random_range(0..30) {
                0 => liveness.withdraw(GROUP),
                1 => liveness.vote(GROUP, peer, Term(term.0 + 1)),
                2 => liveness.set_voters(GROUP, voters(&PEERS[..random.random_range(0..=2)])),
                3 => {
                    let boot = random.random_range(0..2);
                    let mut beat = liveness.heartbeat(peer, now);
                    (beat.base.boot, beat.base.claimed) = (boot, vec![(GROUP, Term(term.0 + 1))]);
                    liveness.handle_heartbeat(peer, beat, now, |_| None);
                }
                4..8 => {
                    term = Term(term.0 + 1);
                    liveness.claim(GROUP, term);
                }
                8..14 => {}
                kind => {
                    match kind {
                        14 => ack.base.version = 0,
                        15..19 => ack.extension.accepted.added.clear(),
                        _ => {}
                    }
                    liveness.handle_response(peer, ack, now);
                }
            }
            drop(liveness);

            let cached = shared.cached_term(&lease, now);
            let actual = check_under_lock(&shared, &lease, now);
            assert!(cached.is_none() || cached == actual, "seed {seed}, {now:?}");
            hits += usize::from(cached.is_some());
        }
    }
    assert!(hits > 1_000, "only {hits} checks used the cache");
}
