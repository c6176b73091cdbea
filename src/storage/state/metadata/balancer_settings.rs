//! The balancer's settings and their encoding. Requires cluster version 12.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};

use crate::state_codec::{Reader, StateError, Writer};

const PAUSED: u8 = 1;
const MARKED: u8 = 2;
const RELEASED: u8 = 3;

/// A change to the balancer's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalancerChange {
    /// The balancer was paused or resumed.
    Paused(bool),
    /// These partitions of a topic were assigned manually.
    Marked(TopicId, Range<i32>),
    /// The balancer may move all partitions of a topic again.
    Released(TopicId),
}

impl BalancerChange {
    pub(super) fn write(&self, out: &mut Writer) {
        match self {
            Self::Paused(is_paused) => {
                out.u8(PAUSED);
                out.u8(u8::from(*is_paused));
            }
            Self::Marked(topic, partitions) => {
                out.u8(MARKED);
                out.raw(&topic.0);
                out.i32(partitions.start);
                out.i32(partitions.end);
            }
            Self::Released(topic) => {
                out.u8(RELEASED);
                out.raw(&topic.0);
            }
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        match from.u8("balancer change")? {
            PAUSED => Ok(Self::Paused(from.u8("pause flag")? != 0)),
            MARKED => Ok(Self::Marked(
                TopicId(from.array("topic id")?),
                from.i32("first partition")?..from.i32("end partition")?,
            )),
            RELEASED => Ok(Self::Released(TopicId(from.array("topic id")?))),
            tag => Err(StateError::Newer {
                what: "balancer change",
                number: tag.into(),
            }),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BalancerSettings {
    pub(super) is_paused: bool,
    /// The manually assigned partitions.
    pub(super) manual: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
}

impl BalancerSettings {
    pub(super) fn is_manual(&self, id: PartitionId) -> bool {
        self.manual
            .get(&id.topic)
            .is_some_and(|it| it.contains(&id.partition))
    }

    pub(super) fn write(&self, out: &mut Writer) {
        out.u8(u8::from(self.is_paused));
        out.count(self.manual.len());
        for (topic, partitions) in &self.manual {
            out.raw(&topic.0);
            out.count(partitions.len());
            for partition in partitions {
                out.i32(partition.0);
            }
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let is_paused = from.u8("pause flag")? != 0;
        let mut manual = BTreeMap::new();
        for _ in 0..from.count(20, "manually assigned topics")? {
            let topic = TopicId(from.array("topic id")?);
            let count = from.count(4, "manually assigned partitions")?;
            let partitions = (0..count).map(|_| from.i32("partition").map(PartitionIndex));
            manual.insert(topic, partitions.collect::<Result<_, _>>()?);
        }
        Ok(Self { is_paused, manual })
    }
}
