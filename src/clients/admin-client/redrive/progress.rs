//! A redrive's progress in one dead-letter partition, and its encoding as offset metadata.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// How far beyond the committed offset a letter may be sent. Two bitmaps of this many bits fit
/// into the 4,096 bytes of offset metadata.
pub(super) const WINDOW_OFFSETS: i64 = 4096;
const PREFIX: &str = "ottla-redrive:";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The ID of the dead-letter topic.
    pub(super) topic_id: String,
    pub(super) partition: i32,
    /// All letters below this offset are finished.
    pub(super) offset: i64,
    /// The later letters that have been sent.
    pub(super) sent: BTreeSet<i64>,
    /// The batch that may or may not have been appended, and its letters.
    pub(super) pending: Option<(Intent, BTreeSet<i64>)>,
}

/// What another run needs to find or repeat a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Intent {
    pub(super) topic: String,
    pub(super) topic_id: String,
    pub(super) partition: i32,
    /// The end of the target partition before the first attempt.
    pub(super) end_offset: i64,
    pub(super) producer_id: i64,
    pub(super) sequence: i32,
    pub(super) created_ms: i64,
}

/// The stored form. Its sets of letters are bitmaps that begin at the committed offset.
#[derive(Serialize, Deserialize)]
struct Metadata {
    topic_id: String,
    offset: i64,
    sent: String,
    pending: Option<(Intent, String)>,
}

impl Progress {
    pub(super) fn new(topic_id: &str, partition: i32, offset: i64) -> Self {
        Self {
            topic_id: topic_id.to_owned(),
            partition,
            offset,
            ..Self::default()
        }
    }

    pub(super) fn advance(&mut self, offset: i64) {
        self.offset = self.offset.max(offset);
        self.sent = self.sent.split_off(&self.offset);
    }

    pub(super) fn encode(&self) -> String {
        let pending = self.pending.clone();
        let metadata = Metadata {
            topic_id: self.topic_id.clone(),
            offset: self.offset,
            sent: encode_bitmap(self.offset, &self.sent),
            pending: pending.map(|(intent, it)| (intent, encode_bitmap(self.offset, &it))),
        };
        let json = serde_json::to_string(&metadata).expect("strings and integers serialize");
        format!("{PREFIX}{json}")
    }

    /// Returns `None` if the metadata is a redrive's, but has an unknown format.
    pub(super) fn decode(topic_id: &str, partition: i32, offset: i64, text: &str) -> Option<Self> {
        // Older versions and offset resets commit only an offset.
        let mut progress = Self::new(topic_id, partition, offset);
        let Some(json) = text.strip_prefix(PREFIX) else {
            return Some(progress);
        };
        let metadata: Metadata = serde_json::from_str(json).ok()?;
        // Some tools keep the metadata when they change the offset.
        if metadata.offset == offset {
            progress.topic_id = metadata.topic_id;
            progress.sent = decode_bitmap(offset, &metadata.sent)?;
            if let Some((intent, letters)) = metadata.pending {
                progress.pending = Some((intent, decode_bitmap(offset, &letters)?));
            }
        }
        Some(progress)
    }
}

/// Writes one hexadecimal digit for every four offsets from `base`.
fn encode_bitmap(base: i64, offsets: &BTreeSet<i64>) -> String {
    let digit = |first: i64| {
        let bits = offsets.range(first..first + 4).map(|it| 1 << (it - first));
        char::from_digit(bits.sum(), 16).expect("four bits are one digit")
    };
    let last = offsets.last().copied().unwrap_or(-1);
    (base..=last).step_by(4).map(digit).collect()
}

fn decode_bitmap(base: i64, text: &str) -> Option<BTreeSet<i64>> {
    let mut offsets = BTreeSet::new();
    let window = base..base.checked_add(WINDOW_OFFSETS)?;
    for (first, digit) in window.step_by(4).zip(text.chars()) {
        let bits = digit.to_digit(16)?;
        let set = (0..4).filter(|bit| bits & (1 << bit) != 0);
        offsets.extend(set.map(|bit| first + bit));
    }
    Some(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_progress_fits_into_offset_metadata() {
        let (id, offset) = ("i".repeat(36), 1 << 60);
        let intent = Intent {
            topic: "t".repeat(249),
            topic_id: id.clone(),
            partition: i32::MAX,
            end_offset: i64::MAX,
            producer_id: i64::MAX,
            sequence: i32::MAX,
            created_ms: i64::MAX,
        };
        let (sent, pending) = (offset..offset + WINDOW_OFFSETS).partition(|it| it % 3 == 0);
        let progress = Progress {
            sent,
            pending: Some((intent, pending)),
            ..Progress::new(&id, 2, offset)
        };
        let text = progress.encode();
        assert!(text.len() <= 4096);
        assert_eq!(Progress::decode("new", 2, offset, &text), Some(progress));
    }

    #[test]
    fn stored_progress_stays_readable() {
        let text = r#"ottla-redrive:{"topic_id":"a","offset":7,"sent":"a1","pending":[{"topic":"t",
            "topic_id":"b","partition":0,"end_offset":1,"producer_id":2,"sequence":3,
            "created_ms":4},"5"]}"#;
        let progress = Progress::decode("a", 0, 7, text).unwrap();
        assert_eq!(progress.sent, [8, 10, 11].into());
        assert_eq!(progress.pending.unwrap().1, [7, 9].into());

        for reset in ["", text] {
            let expected = Progress::new("a", 0, 3);
            assert_eq!(Progress::decode("a", 0, 3, reset), Some(expected));
        }
        assert_eq!(Progress::decode("a", 0, 3, "ottla-redrive:2"), None);
    }
}
