//! Computes the offsets to which a group is reset.

use std::collections::BTreeMap;

use crate::AdminError;
use ottla_client::Client;
use ottla_notation::position::Position;

use crate::group_offsets::Partition;

/// The position to reset a group's offsets to.
#[derive(Clone, Copy)]
pub enum Target {
    /// A position that does not depend on the committed offset.
    To(Position),
    /// A number of records relative to the committed offset.
    Shift(i64),
}

/// Computes the new offsets for the topics in `named`, or, if it is empty, for all topics with
/// committed offsets.
pub async fn target_offsets(
    client: &mut Client,
    named: &[String],
    target: Target,
    before: &BTreeMap<Partition, i64>,
) -> Result<BTreeMap<Partition, i64>, AdminError> {
    let mut topics: Vec<&str> = match named.is_empty() {
        true => before.keys().map(|(topic, _)| topic.as_str()).collect(),
        false => named.iter().map(String::as_str).collect(),
    };
    topics.dedup();

    let mut after = BTreeMap::new();
    for name in topics {
        let topic = client.topic(name, false).await?;
        let is_known = |partition: &i32| before.contains_key(&(name.to_owned(), *partition));
        let partitions: Vec<i32> = topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index)
            .collect();
        let of_group = !named.is_empty() && matches!(target, Target::To(_));
        let partitions: Vec<i32> = partitions
            .into_iter()
            .filter(|partition| of_group || is_known(partition))
            .collect();

        let start = Position::Start.resolve(client, &topic, &partitions).await?;
        let end = Position::End.resolve(client, &topic, &partitions).await?;
        let to = match target {
            Target::To(position) => position.resolve(client, &topic, &partitions).await?,
            Target::Shift(_) => BTreeMap::new(),
        };
        for partition in partitions {
            let key = (name.to_owned(), partition);
            let offset = match target {
                Target::Shift(records) => before[&key].saturating_add(records),
                Target::To(_) => to[&partition],
            };
            // Clamp to the log's range. With an out-of-range offset, each consumer would fall back
            // to its own `auto.offset.reset`.
            after.insert(key, offset.clamp(start[&partition], end[&partition]));
        }
    }
    Ok(after)
}
