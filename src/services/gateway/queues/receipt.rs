//! The receipt of a delivery.

use crate::request::check_topic;

/// Returns a random ID for a lock holder. Each fetch has its own, so no receipt ever repeats.
pub(super) fn new_holder() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Identifies a delivered record and its lock holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Receipt<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) holder: &'a str,
    pub(super) offset: i64,
    pub(super) deliveries: i16,
}

impl<'a> Receipt<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let [topic, partition, offset, deliveries, holder] =
            text.splitn(6, ':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let (partition, offset) = (partition.parse().ok()?, offset.parse().ok()?);
        let is_valid = partition >= 0
            && (0..i64::MAX).contains(&offset)
            && holder.len() == 32
            && check_topic(topic).is_ok();
        is_valid.then_some(Self {
            topic,
            partition,
            holder,
            offset,
            deliveries: deliveries.parse().ok()?,
        })
    }
}

impl std::fmt::Display for Receipt<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}:{}:{}:{}:{}",
            self.topic, self.partition, self.offset, self.deliveries, self.holder
        )
    }
}
