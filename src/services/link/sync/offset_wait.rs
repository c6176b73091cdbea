//! Decides when offsets that were read at the source may be committed here. Pure.
//!
//! They wait until every mirror has the records that preceded them, so that a pipeline's input position
//! stays behind its output. A mirror that cannot get there within the link's limit is left out.

use std::collections::BTreeSet;

use ottla_admin_client::links::{MirrorState, MirrorStatus};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Commit the offsets. In these mirrors, only those that their own partitions have reached.
    Commit { behind: BTreeSet<String> },
    /// A mirror is catching up.
    Wait,
    /// This mirror is unavailable.
    HeldBy(String),
}

/// The offsets were read `age_ms` ago. `left_out` is the `behind` of the last commit.
pub(super) fn decide(
    mirrors: &[MirrorStatus],
    age_ms: i64,
    limit_ms: Option<i64>,
    left_out: &BTreeSet<String>,
) -> Verdict {
    let exceeds_limit = |ms| limit_ms.is_some_and(|limit| ms >= limit);
    let (mut behind, mut is_waiting) = (BTreeSet::new(), false);
    for MirrorStatus {
        topic, progress, ..
    } in mirrors
    {
        let is_hopeless = match progress.state {
            MirrorState::Mirroring | MirrorState::Stale if progress.lag_ms <= age_ms => continue,
            MirrorState::Mirroring | MirrorState::Stale => exceeds_limit(progress.lag_ms),
            MirrorState::Starting | MirrorState::Waiting => {
                limit_ms.is_some() && left_out.contains(topic)
            }
            // It has stopped until the operator acts.
            MirrorState::Failed | MirrorState::SourceDeleted | MirrorState::Diverged => true,
            _ => continue,
        };
        if is_hopeless || exceeds_limit(age_ms) {
            behind.insert(topic.clone());
        } else if progress.state == MirrorState::Waiting {
            return Verdict::HeldBy(topic.clone());
        } else {
            is_waiting = true;
        }
    }
    match is_waiting {
        true => Verdict::Wait,
        false => Verdict::Commit { behind },
    }
}

#[cfg(test)]
mod tests {
    use MirrorState::{Diverged, Mirroring, Promoted, Starting, Waiting};
    use ottla_admin_client::links::Progress;

    use super::*;

    #[test]
    fn a_mirror_holds_offsets_back_only_within_the_limit() {
        let only = || BTreeSet::from(["t".to_owned()]);
        let (all, without) = (
            || Verdict::Commit { behind: [].into() },
            || Verdict::Commit { behind: only() },
        );
        let held = || Verdict::HeldBy("t".to_owned());
        for (state, lag_ms, age_ms, limit_ms, was_left_out, expected) in [
            (Mirroring, 5, 5, Some(60), true, all()),
            (Mirroring, 20, 5, Some(60), true, Verdict::Wait),
            (Mirroring, 60, 5, Some(60), false, without()),
            (Mirroring, 900, 800, None, false, Verdict::Wait),
            (Starting, 0, 5, Some(60), false, Verdict::Wait),
            (Waiting, 0, 59, Some(60), false, held()),
            (Waiting, 0, 60, Some(60), false, without()),
            (Waiting, 0, 5, Some(60), true, without()),
            (Waiting, 0, 900, None, true, held()),
            (Diverged, 0, 5, None, false, without()),
            (Promoted, 0, 900, Some(60), false, all()),
        ] {
            let mirror = MirrorStatus {
                topic: "t".to_owned(),
                progress: Progress {
                    state,
                    lag_ms,
                    ..Default::default()
                },
                ..Default::default()
            };
            let left_out = if was_left_out {
                only()
            } else {
                BTreeSet::new()
            };
            let verdict = decide(&[mirror], age_ms, limit_ms, &left_out);
            assert_eq!(
                verdict, expected,
                "{state:?}, {lag_ms}, {age_ms}, {limit_ms:?}"
            );
        }
    }
}
