//! Plants each storage bug. `tests/simulation/run` runs these tests.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_bucket::memory::Faults;

use super::world::{Outcome, Plan, Script, ms};
use super::{damage, directed, forks, random, restore};
use crate::cluster::schedule::{Fault, FaultKind, Step, fault_schedule};

const SEEDS_MAX: u64 = 12;

/// A bug, and the id of the violation that must catch it.
type Bug = (Flaw, &'static str);

fn catch((flaw, id): Bug, run: &dyn Fn(u64) -> Outcome) {
    for seed in 0..SEEDS_MAX {
        // A bug may also trip an assertion, which does not count.
        let outcome = catch_unwind(AssertUnwindSafe(|| run(seed)));
        let violations = outcome.map(|it| it.model.violations).unwrap_or_default();
        if let Some(found) = violations.iter().find(|it| it.starts_with(id)) {
            return println!("{flaw:?}: caught with {} seeds: {found}", seed + 1);
        }
    }
    panic!("{flaw:?} was not caught as {id}");
}

fn lasting(faults: Vec<(Duration, Fault)>) -> Vec<Step> {
    vec![Step::new(faults, ms(8_000), Duration::ZERO)]
}

/// Runs the random workload with only the faults that `adjust` adds.
fn in_workload(bug: Bug, adjust: fn(&mut Plan, &mut Faults)) {
    catch(bug, &|seed| {
        let (mut plan, mut faults) = (Plan::new(seed, lasting(Vec::new())), Faults::default());
        adjust(&mut plan, &mut faults);
        (plan.flaw, plan.store_faults) = (Some(bug), Some(faults));
        plan.run(|it| Box::pin(random::scenario(it)))
    });
}

fn in_script(bug: Bug, script: Script) {
    catch(bug, &|seed| {
        let mut plan = Plan::new(seed, Vec::new());
        plan.flaw = Some(bug);
        plan.run(script)
    });
}

fn in_run(bug: Bug, run: fn(u64, Option<Bug>) -> Outcome) {
    catch(bug, &|seed| run(seed, Some(bug)));
}

macro_rules! planted {
    ($($name:ident: $body:expr;)*) => {$(
        #[test]
        #[ignore = "tests/simulation/run runs it"]
        fn $name() {
            own_process!();
            $body;
        }
    )*};
}

planted! {
    committing_a_failed_upload_is_caught:
        in_workload((Flaw::UploadCommittedEarly, "archive-hole"), |_, it| it.error = 0.2);
    a_local_start_past_the_archive_is_caught:
        in_workload((Flaw::LocalStartPastArchive, "archive-hole"), |_, _| {});
    reusing_an_object_name_is_caught:
        in_workload((Flaw::ObjectNameReused, "object-changed"), |_, it| it.lost_response = 0.3);
    an_upload_that_does_not_continue_the_archive_is_caught:
        in_workload((Flaw::UploadUnchecked, "manifest-broken"), |plan, _| {
            plan.steps = fault_schedule(plan.seed, FaultKind::Kills, 4);
        });
    uploading_an_open_transaction_is_caught:
        in_workload((Flaw::UploadUnstable, "upload-unstable"), |_, _| {});
    omitting_aborts_that_span_objects_is_caught:
        in_workload((Flaw::SpanningAbortsOmitted, "aborted-read"), |_, _| {});
    serving_an_unchecked_chunk_is_caught:
        in_workload((Flaw::ChunkCrcUnchecked, "corrupt-served"), |_, it| it.flipped_read = 0.3);
    counting_both_tiers_for_retention_is_caught:
        in_script((Flaw::OverlapCountedTwice, "retention-too-eager"), |it| {
            Box::pin(directed::retain_bytes(it))
        });
    a_fetch_that_waits_for_the_store_is_caught:
        in_script((Flaw::FetchAwaitsStore, "reader-stalled"), |it| Box::pin(directed::hang(it)));
    reporting_a_cache_miss_as_out_of_range_is_caught:
        in_script((Flaw::MissIsOutOfRange, "consumer-reset"), |it| Box::pin(directed::hang(it)));
    removing_a_tombstone_before_its_objects_is_caught:
        in_workload((Flaw::TombstoneRemovedEarly, "orphan-object"), |_, _| {});
    restoring_group_offsets_past_the_log_is_caught:
        in_run((Flaw::RestoredOffsetsNotClamped, "offset-past-restore"), restore::run);
    reusing_producer_ids_after_a_restore_is_caught:
        in_run((Flaw::RestoredProducerIdsReused, "producer-id-reused"), restore::run);
    writing_under_a_foreign_lease_is_caught:
        in_run((Flaw::LeaseUnchecked, "two-owners"), forks::run);
    deleting_unknown_objects_is_caught:
        in_run((Flaw::UnknownObjectsDeleted, "last-copy-deleted"), forks::run);
    evicting_without_a_verification_is_caught:
        in_run((Flaw::EvictionUnverified, "last-copy-deleted"), damage::run);
    overlooking_truncated_objects_is_caught:
        in_run((Flaw::TruncationUnnoticed, "false-good-status"), damage::run_truncation);
}
