//! Transactions over stops, kills and power cuts, in a topic that is synced and in one that is not.

use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::error_code::ErrorCode;

use crate::apis::kit::Server;
use crate::apis::transactions_kit::*;

/// The test topics. The first has page-cache durability and the minimum segment size.
const TOPICS: [&str; 2] = ["t", "durable"];

#[derive(Clone, Copy, Debug)]
enum Outage {
    Stop,
    Kill,
    /// A power cut, which loses all unsynced data.
    PowerCut,
}

const OUTAGES: [Outage; 3] = [Outage::Kill, Outage::PowerCut, Outage::Stop];

/// A broker with its disk.
struct Host {
    server: Server,
    disk: MemDisk,
    boots: u32,
}

impl Host {
    fn new() -> Self {
        let host = Self::start(MemDisk::inline(), 0);
        crate::apis::full_disk::create(&mut host.server.connect(), TOPICS[0]);
        crate::apis::power_cut::create_durable(&mut host.server.connect(), TOPICS[1]);
        host
    }

    fn start(disk: MemDisk, boots: u32) -> Self {
        disk.set_lose_all_unsynced(true);
        Self {
            server: Server::start_page_cache(&disk, &format!("boot-{boots}")).unwrap(),
            disk,
            boots,
        }
    }

    fn after(self, outage: Outage) -> Self {
        println!("{outage:?}");
        match outage {
            Outage::Stop => drop(self.server),
            Outage::Kill => self.server.kill(),
            Outage::PowerCut => {
                self.disk.cut_power_now();
                self.server.kill();
                return Self::start(self.disk.after_power_cut(), self.boots + 1);
            }
        }
        Self::start(self.disk.crash_process(), self.boots)
    }

    #[track_caller]
    fn assert_both_have(&self, values: &[&str]) {
        for topic in TOPICS {
            assert_eq!(
                read(&mut self.server.connect(), topic, 0),
                values,
                "{topic}"
            );
        }
    }
}

fn send_to_both(producer: &mut Producer, value: &str) {
    for topic in TOPICS {
        producer.send(topic, value).unwrap();
    }
}

#[test]
fn open_transactions_aborts_and_producer_fencing_survive_restarts() {
    for protocol in [V1, V2] {
        let (mut host, mut seen) = (Host::new(), Vec::new());
        for outage in OUTAGES {
            let mut zombie = Producer::start(&host.server, "p", protocol);
            send_to_both(&mut zombie, "aborted");
            let mut producer = Producer::start(&host.server, "p", protocol);
            send_to_both(&mut producer, "before");
            host = host.after(outage);
            host.assert_both_have(&seen);
            zombie.reconnect(&host.server);
            assert_eq!(
                zombie.produce("t", "zombie"),
                Err(ErrorCode::INVALID_PRODUCER_EPOCH)
            );
            assert_eq!(zombie.end(ABORT), Err(ErrorCode::PRODUCER_FENCED));
            producer.reconnect(&host.server);
            send_to_both(&mut producer, "after");
            producer.complete(COMMIT);
            seen.extend(["before", "after"]);
            host.assert_both_have(&seen);
        }
    }
}

#[test]
fn a_pending_offset_survives_a_restart_and_an_abort_keeps_the_previous_offset() {
    for protocol in [V1, V2] {
        let mut host = Host::new();
        let mut producer = Producer::start(&host.server, "p", protocol);
        let mut stable = -1;
        let rounds = OUTAGES
            .into_iter()
            .flat_map(|outage| [(outage, COMMIT), (outage, ABORT)]);
        for (offset, (outage, commits)) in (1..).zip(rounds) {
            producer.send_offset("t", offset).unwrap();
            host = host.after(outage);
            let client = &mut host.server.connect();
            assert_eq!(
                committed(client, "t", true),
                Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
            );
            assert_eq!(committed(client, "t", false), Ok(stable));
            producer.reconnect(&host.server);
            producer.complete(commits);
            stable = if commits { offset } else { stable };
            assert_eq!(committed(client, "t", true), Ok(stable));
        }
    }
}

#[test]
fn a_commit_is_atomic_across_a_power_cut_at_any_point() {
    let (mut host, mut seen, mut stable) = (Host::new(), Vec::new(), -1);
    // Cut the power later in each iteration, until the transaction completes first.
    for op in 1..200_u8 {
        let protocol = if op % 2 == 0 { V1 } else { V2 };
        let mut producer = Producer::start(&host.server, "p", protocol);
        send_to_both(&mut producer, "v");
        producer.send_offset("t", op.into()).unwrap();
        host.disk.cut_power_at(host.disk.ops() + u64::from(op));
        let (mut client, identity) = (host.server.connect(), producer.identity.clone());
        // A broker without power may not answer before it is killed.
        let commit = std::thread::spawn(move || {
            let is_acknowledged = client
                .try_ask_in(protocol.end, &identity.end(COMMIT))
                .is_some_and(|told| !told.error_code.is_error());
            let state = || {
                client
                    .try_ask(&identity.describe())
                    .map(|mut told| told.transaction_states.remove(0).transaction_state)
            };
            until(state, |state| state.as_deref() != Some("PrepareCommit"));
            is_acknowledged
        });
        until(
            || host.disk.is_cut() || commit.is_finished(),
            |is_over| *is_over,
        );
        let was_cut = host.disk.is_cut();
        host = host.after(Outage::PowerCut);
        let is_acknowledged = commit.join().unwrap();
        producer.reconnect(&host.server);
        if producer.state() == "Ongoing" {
            assert!(!is_acknowledged, "cut at operation {op}");
            producer.complete(ABORT);
        } else {
            producer.await_outcome(COMMIT);
            assert_eq!(producer.end(COMMIT), Ok(()), "a retry");
            seen.push("v");
            stable = op.into();
        }
        host.assert_both_have(&seen);
        assert_eq!(
            committed(&mut producer.client, "t", true),
            Ok(stable),
            "cut at operation {op}"
        );
        if !was_cut {
            assert!(op > 5, "a commit is more than {op} operations of the disk");
            return;
        }
    }
    panic!("no commit was complete before its power cut");
}

#[test]
fn a_transaction_times_out_after_a_restart() {
    let host = Host::new();
    let mut producer = about_to_time_out(&host.server, "p", V2, "t");
    let host = host.after(Outage::PowerCut);
    producer.reconnect(&host.server);
    producer.await_outcome(ABORT);
    host.assert_both_have(&[]);
    let (stable, end) = ends(&mut producer.client, "t");
    assert_eq!(
        (stable, committed(&mut producer.client, "t", true)),
        (end, Ok(-1))
    );
}

/// There are more aborts than a partition keeps in memory, and one transaction spans all segments.
#[test]
fn aborted_records_stay_hidden_at_any_fetch_offset_after_restarts_and_deletions() {
    let mut host = Host::new();
    let (mut long, mut short) = (
        Producer::start(&host.server, "long", V2),
        Producer::start(&host.server, "short", V1),
    );
    let mut kept = Vec::new();
    for number in 0..60 {
        long.send("t", &"x".repeat(50_000)).unwrap();
        let (value, commits) = (number.to_string(), number % 3 == 0);
        let offset = short.send("t", &value).unwrap();
        short.end(commits).unwrap();
        kept.extend(commits.then_some((offset, value)));
    }
    short.await_outcome(ABORT);
    long.complete(ABORT);
    for (start, outage) in [0, 70, 130].into_iter().zip(OUTAGES) {
        assert_eq!(
            crate::apis::offsets::delete(&mut host.server.connect(), 0, start),
            (start, ErrorCode::NONE)
        );
        host = host.after(outage);
        let client = &mut host.server.connect();
        for from in (start..180).step_by(7) {
            let wanted: Vec<_> = kept
                .iter()
                .filter(|(offset, _)| *offset >= from)
                .map(|(_, value)| value.as_str())
                .collect();
            assert_eq!(read(client, "t", from), wanted, "from {from}");
        }
    }
}
