//! Decides when the controller replica of a reverted directory has learned enough to vote again.
//!
//! It may have forgotten entries and votes. A majority of the voters that has forgotten nothing knows
//! them all. Without one, the best that remains is the longest log of all voters.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, LogId, ReplicaId, Term};
use ottla_base::list::abbreviated;
use ottla_rpc::directory_report::{ControllerLog, DirectoryReport};

/// With fewer voters, a learner is as likely as a voter to have the longest log.
const VOTERS_MIN: usize = 3;

/// Returns the term that the replica must have reached, and the entry that the logs it votes for must
/// have. `reports` include its own, and `brokers` are all that it knows of.
///
/// # Errors
/// Returns what it waits for.
pub(super) fn controller_floor(
    reports: &BTreeMap<BrokerId, DirectoryReport>,
    brokers: &BTreeSet<BrokerId>,
) -> Result<(Term, LogId), String> {
    let log_of = |broker: &BrokerId| reports.get(broker)?.controller.as_ref();
    let logs = || reports.keys().filter_map(|it| Some((*it, log_of(it)?)));
    let none = ControllerLog::default();
    let (best, longest) = (logs().max_by_key(|(_, log)| log.last)).unwrap_or((BrokerId(-1), &none));
    let report_of = |voter: &ReplicaId| {
        let report = reports.get(&voter.broker)?;
        let is_voter = report.controller_incarnation == voter.incarnation;
        (is_voter && report.controller.is_some()).then_some(report)
    };
    let voters: BTreeSet<ReplicaId> = longest.voters.iter().flatten().copied().collect();
    let of_voters = voters
        .iter()
        .filter_map(|it| report_of(it)?.controller.as_ref());
    let floor = of_voters.filter_map(|log| log.last).max();
    let term = logs().map(|(_, log)| log.term).max();
    let found = (term.unwrap_or_default(), floor.unwrap_or_default());

    let is_intact = |voter: &&ReplicaId| report_of(voter).is_some_and(|it| !it.is_reverted);
    let has_majority =
        |set: &BTreeSet<ReplicaId>| 2 * set.iter().filter(is_intact).count() > set.len();
    if !voters.is_empty() && longest.voters.iter().all(has_majority) {
        return Ok(found);
    }

    let mut needed: BTreeSet<BrokerId> = voters.iter().map(|it| it.broker).collect();
    if voters.len() < VOTERS_MIN {
        needed.extend(brokers);
    }
    needed.retain(|it| log_of(it).is_none());
    let reverted = reports.iter().filter(|(_, it)| it.is_reverted);
    let reverted: Vec<String> = reverted.map(|(it, _)| it.to_string()).collect();
    let command = format!(
        "stop broker {best}, and run `ottla cluster unsafe-recover --reverted {}",
        reverted.join(",")
    );
    if !needed.is_empty() {
        let lost: Vec<String> = needed.iter().map(ToString::to_string).collect();
        return Err(format!(
            "this data directory was reverted to an older copy, and the controller needs broker {} to \
             replace its vote: start it; if it is lost for good, {command} --lost {}` there",
            abbreviated(&needed, 5),
            lost.join(",")
        ));
    }
    if floor < longest.last {
        return Err(format!(
            "this data directory was reverted to an older copy, and broker {best} has newer cluster \
             metadata than any controller voter: put the newer directory back; or, to continue with \
             that metadata, {command}` there"
        ));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{Incarnation, RaftIndex};
    use ottla_log::witness::Lineage;
    use ottla_rpc::directory_report::Phase;

    use super::*;

    /// Each report is a broker, whether it is reverted, and its last index. Returns the floor's index.
    fn floor(voters: i32, brokers: i32, reports: &[(i32, bool, u64)]) -> Result<u64, String> {
        let incarnation = Incarnation(1);
        let voters = (1..=voters).map(|it| ReplicaId {
            broker: BrokerId(it),
            incarnation,
        });
        let report = |&(broker, is_reverted, index): &(i32, bool, u64)| {
            let (term, index) = (Term(1), RaftIndex(index));
            let report = DirectoryReport {
                phase: Phase::Checking,
                lineage: Lineage::default(),
                seen: Vec::new(),
                is_reverted,
                controller_incarnation: incarnation,
                controller: Some(ControllerLog {
                    term,
                    last: Some(LogId { term, index }),
                    voters: vec![voters.clone().collect()],
                }),
                duplicate: None,
                replaced_by_epoch: None,
            };
            (BrokerId(broker), report)
        };
        let (reports, brokers) = (reports.iter().map(report), (1..=brokers).map(BrokerId));
        controller_floor(&reports.collect(), &brokers.collect()).map(|(_, it)| it.index.0)
    }

    #[test]
    fn a_reverted_voter_needs_an_intact_majority_or_all_voters() {
        assert_eq!(
            floor(3, 3, &[(1, true, 5), (2, false, 9), (3, false, 8)]),
            Ok(9)
        );
        assert_eq!(
            floor(3, 4, &[(1, true, 5), (2, true, 6), (3, false, 8)]),
            Ok(8)
        );
        let waits = floor(3, 3, &[(1, true, 5), (2, false, 9)]).unwrap_err();
        assert!(
            waits.contains("stop broker 2") && waits.contains("--reverted 1 --lost 3"),
            "{waits}"
        );

        // The two reverted voters and the absent one may have been the majority of an entry.
        let four = [(1, true, 5), (2, true, 5), (3, false, 8), (4, false, 8)];
        assert!(floor(5, 5, &four).is_err());
        assert_eq!(
            floor(
                5,
                5,
                &[(1, true, 5), (2, false, 7), (3, false, 8), (4, false, 8)]
            ),
            Ok(8)
        );
    }

    #[test]
    fn a_sole_voter_does_not_continue_behind_its_learner() {
        assert!(floor(1, 2, &[(1, true, 5)]).is_err());
        assert_eq!(floor(1, 2, &[(1, true, 5), (2, false, 5)]), Ok(5));
        let waits = floor(1, 2, &[(1, true, 5), (2, false, 9)]).unwrap_err();
        assert!(
            waits.contains("broker 2 has newer cluster metadata"),
            "{waits}"
        );
    }
}
