//! In which of the groups without a leader this broker stands next, and in how many at a time.

use std::time::Duration;

use ottla_base::ids::PartitionId;

use super::detector::{Liveness, RETRY, RETRY_DOUBLINGS_MAX, jitter};

/// In how many groups this broker stands at one look.
const ELECTIONS_AT_ONCE: usize = 16;
/// How many of its elections may be open. If it stood faster than the brokers elect, its votes
/// would queue until they time out, and its retries would undo elections that are nearly won.
pub(super) const ELECTIONS_OPEN_MAX: usize = 256;
/// An election is open until its group has a leader, but no longer than this: it may have been
/// refused.
pub(super) const OPEN_FOR: Duration = Duration::from_millis(500);
/// For how long after its last records a group counts as busy.
pub(crate) const BUSY_FOR: Duration = Duration::from_secs(30);
/// So many of its attempts go first. Groups that cannot be elected must not take the room of all
/// others.
const BUSY_TRIES: u32 = 4;

impl Liveness {
    /// Notes that a leader has sent clients' records of a group.
    pub(crate) fn note_records(&mut self, group: PartitionId, now: Duration) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.busy_until = now + BUSY_FOR;
        }
    }

    /// Returns the groups in which this broker stands now, as far as there is room: busy ones
    /// first, since clients wait for them, and of each kind those that have waited longest.
    pub(super) fn stand(
        &mut self,
        now: Duration,
        draw: &mut impl FnMut(u64) -> u64,
    ) -> Vec<PartitionId> {
        let stands = |group: &PartitionId| {
            let state = &self.groups[group];
            let (at, times) = state
                .stands
                .filter(|(at, _)| state.has_voter(self.me) && *at <= now)?;
            Some((
                now >= state.busy_until || times >= BUSY_TRIES,
                at,
                times,
                *group,
            ))
        };
        let mut standing: Vec<_> = self.orphans.iter().filter_map(stands).collect();
        standing.sort_unstable();
        let open = self
            .orphans
            .iter()
            .filter(|group| now < self.groups[*group].open_until)
            .count();
        let (mut room, mut out) = (ELECTIONS_OPEN_MAX.saturating_sub(open), Vec::new());
        for (is_quiet, _, times, group) in standing {
            if out.len() == ELECTIONS_AT_ONCE {
                break;
            }
            // All wait for the controller. An election that no majority hears makes no work, and
            // must hold up no other.
            let state = &self.groups[&group];
            let takes_room = group != PartitionId::CONTROLLER
                && !state.is_alone(self.me)
                && state.has_majority(|broker| self.is_alive(broker));
            // Quiet groups leave half of the room: the turn of a busy one may come a moment after
            // theirs.
            if takes_room && room <= if is_quiet { ELECTIONS_OPEN_MAX / 2 } else { 0 } {
                continue;
            }
            room -= usize::from(takes_room);
            out.push(group);
            let wait = RETRY * 2u32.pow(times.saturating_sub(1).min(RETRY_DOUBLINGS_MAX));
            let again = now + wait + self.waits(group) + jitter(RETRY / 2, draw);
            let state = self.groups.get_mut(&group).expect("it is an orphan");
            state.stands = Some((again, times + 1));
            state.open_until = if takes_room { now + OPEN_FOR } else { now };
        }
        out
    }
}
