//! The `simple` assignor, which spreads a topic's subscribers evenly over its partitions.

/// The assignor's name, as reported to clients.
pub(super) const NAME: &str = "simple";

/// Returns the partitions of the subscriber at position `rank` among `members`, in order.
///
/// Every partition gets the same number of slots, so that there is at least one slot per member,
/// and the slots are divided evenly.
pub(super) fn assign(partitions: i32, members: usize, rank: usize) -> Vec<i32> {
    let count = usize::try_from(partitions).unwrap_or(0).max(1);
    let slots = count * members.div_ceil(count);
    let own = rank * slots / members..(rank + 1) * slots / members;
    let mut assigned: Vec<i32> = own
        .filter_map(|slot| (slot % count).try_into().ok())
        .collect();
    assigned.sort_unstable();
    assigned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_has_work_and_every_partition_has_equally_many_members() {
        for (partitions, members) in (1..12).flat_map(|p| (1..30).map(move |m| (p, m))) {
            let all: Vec<_> = (0..members)
                .map(|rank| assign(partitions, members, rank))
                .collect();
            assert!(
                all.iter()
                    .all(|own| !own.is_empty() && own.is_sorted_by(|a, b| a < b))
            );

            let sharing = |partition| all.iter().filter(|own| own.contains(&partition)).count();
            assert!(sharing(0) > 0 && (0..partitions).all(|it| sharing(it) == sharing(0)));
        }
    }
}
