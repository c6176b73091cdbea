//! The range assignor, which `ottla consume --group` runs when it is the leader of its group.

use std::collections::BTreeMap;

use ottla_protocol::consumer_protocol::TopicPartitions;
use ottla_protocol::value::Text;

use super::topics::by_topic;

/// Divides the partitions of each topic into ranges for its subscribers, in member id order.
/// `subscriptions` has the topics of each member. Every member gets an assignment, even if empty.
pub(super) fn assign_ranges(
    subscriptions: &BTreeMap<Text, Vec<Text>>,
    partition_counts: &BTreeMap<Text, usize>,
) -> BTreeMap<Text, Vec<TopicPartitions>> {
    let members = subscriptions.keys().map(|id| (id.clone(), Vec::new()));
    let mut assignments: BTreeMap<Text, Vec<TopicPartitions>> = members.collect();
    let pairs = subscriptions
        .iter()
        .flat_map(|(id, topics)| topics.iter().map(move |topic| (topic, id)));
    for (topic, subscribers) in by_topic(pairs) {
        let count = partition_counts.get(topic).copied().unwrap_or(0);
        let (each, extra) = (count / subscribers.len(), count % subscribers.len());
        let mut indexes = 0..i32::MAX;
        for (at, id) in subscribers.into_iter().enumerate() {
            let partitions: Vec<i32> = indexes
                .by_ref()
                .take(each + usize::from(at < extra))
                .collect();
            if !partitions.is_empty() {
                let topic = topic.clone();
                assignments
                    .entry(id.clone())
                    .or_default()
                    .push(TopicPartitions { topic, partitions });
            }
        }
    }
    assignments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_topic_is_divided_among_its_own_subscribers() {
        let subscriptions = [
            ("m1", &["a", "b"][..]),
            ("m2", &["a"]),
            ("m3", &["deleted"]),
        ]
        .map(|(id, topics)| (id.into(), topics.iter().map(|it| Text::from(*it)).collect()));
        let counts = [("a".into(), 3), ("b".into(), 2)];
        let assigned = assign_ranges(&subscriptions.into(), &counts.into());
        let of = |id: &str| {
            let topics = assigned[id].iter();
            topics
                .map(|it| format!("{}{:?}", it.topic, it.partitions))
                .collect::<Vec<_>>()
        };
        assert_eq!(of("m1"), ["a[0, 1]", "b[0, 1]"]);
        assert_eq!(of("m2"), ["a[2]"]);
        assert!(of("m3").is_empty());
    }
}
