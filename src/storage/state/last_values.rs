//! A map from each key of a compacted log to its latest value.
//!
//! Coordinators keep their durable state in this form, using Kafka's record formats in
//! `__consumer_offsets`. A record without a value (a tombstone) deletes its key. Keys and values
//! are opaque here: only the coordinator decodes them, when it becomes the leader.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::state_codec::{Reader, StateError, Writer};

type KeyAndValue = (Box<[u8]>, Box<[u8]>);

/// The latest value of each key in a coordinator partition's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastValues {
    values: BTreeMap<Box<[u8]>, Box<[u8]>>,
    bytes: u64,
}

impl LastValues {
    /// Applies one record. A `None` value deletes the key.
    pub fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        let before = match value {
            Some(value) => {
                self.bytes += size(key, value);
                self.values.insert(key.into(), value.into())
            }
            None => self.values.remove(key),
        };
        if let Some(before) = before {
            self.bytes -= size(key, &before);
        }
    }

    /// Returns the latest value of `key`.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.values.get(key).map(AsRef::as_ref)
    }

    /// Iterates in key order over the entries whose keys start with `prefix`.
    pub fn with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let from = self
            .values
            .range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(key, value)| (&**key, &**value))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Iterates in key order over the entries after `key`, or over all entries if `key` is `None`.
    pub fn after(&self, key: Option<&[u8]>) -> impl Iterator<Item = (&[u8], &[u8])> {
        let from = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.values
            .range::<[u8], _>((from, Bound::Unbounded))
            .map(|(key, value)| (&**key, &**value))
    }

    /// Iterates in key order over the entries starting at `key`, inclusive.
    pub fn from<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let from = self
            .values
            .range::<[u8], _>((Bound::Included(key), Bound::Unbounded));
        from.map(|(key, value)| (&**key, &**value))
    }

    /// Returns the total size of all keys and values, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Encodes all entries for a snapshot.
    pub fn write(&self, out: &mut Writer) {
        out.count(self.values.len());
        for (key, value) in &self.values {
            for bytes in [key, value] {
                out.count(bytes.len());
                out.raw(bytes);
            }
        }
    }

    /// Decodes the output of [`LastValues::write`].
    ///
    /// # Errors
    /// Returns an error if the data is corrupt.
    pub fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let count = from.count(8, "keys")?;
        let mut values: Vec<KeyAndValue> = Vec::with_capacity(count);
        let mut bytes = 0;
        for _ in 0..count {
            let key = from.bytes("key")?;
            let value = from.bytes("value")?;
            if values.last().is_some_and(|(last, _)| **last >= *key) {
                return Err(StateError::Invalid("order of keys"));
            }
            bytes += size(key, value);
            values.push((key.into(), value.into()));
        }
        // The keys are sorted, so the `BTreeMap` is bulk-built with full nodes.
        Ok(Self {
            values: values.into_iter().collect(),
            bytes,
        })
    }
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    u64::try_from(key.len() + value.len()).expect("a length fits")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn under(values: &LastValues, prefix: &[u8]) -> Vec<u8> {
        values
            .with_prefix(prefix)
            .map(|(_, value)| value[0])
            .collect()
    }

    #[test]
    fn only_the_latest_value_of_each_key_is_kept() {
        let mut values = LastValues::default();
        for (key, value) in [
            (&b"a1"[..], Some(&b"1"[..])),
            (b"a2", Some(b"2")),
            (b"b", Some(b"3")),
            (b"a1", Some(b"4")),
        ] {
            values.put(key, value);
        }
        assert_eq!(values.get(b"a1"), Some(&b"4"[..]));
        assert_eq!(
            (
                under(&values, b"a"),
                under(&values, b"b"),
                under(&values, b"c")
            ),
            (vec![4 + b'0', b'2'], vec![b'3'], vec![])
        );
        assert_eq!(values.bytes(), 8);
        let behind = |key: Option<&[u8]>| {
            values
                .after(key)
                .map(|(_, value)| value[0] - b'0')
                .collect::<Vec<_>>()
        };
        assert_eq!(
            (behind(None), behind(Some(b"a1")), behind(Some(b"b"))),
            (vec![4, 2, 3], vec![2, 3], vec![])
        );
        values.put(b"a1", None);
        values.put(b"not there", None);
        assert_eq!(
            (values.get(b"a1"), under(&values, b""), values.bytes()),
            (None, vec![b'2', b'3'], 5)
        );
    }

    #[test]
    fn values_round_trip_and_truncated_bytes_are_rejected() {
        let mut values = LastValues::default();
        values.put(b"", Some(b"value"));
        values.put(b"key", Some(b""));
        let mut out = Writer::default();
        values.write(&mut out);
        let bytes = out.finish();
        let mut from = Reader::new(&bytes);
        assert_eq!(LastValues::read(&mut from), Ok(values));
        assert_eq!(from.end(), Ok(()));
        for cut in 0..bytes.len() {
            assert!(
                LastValues::read(&mut Reader::new(&bytes[..cut])).is_err(),
                "{cut}"
            );
        }
        let twice = [
            0, 0, 0, 2, 0, 0, 0, 1, b'k', 0, 0, 0, 0, 0, 0, 0, 1, b'k', 0, 0, 0, 0,
        ];
        assert!(
            LastValues::read(&mut Reader::new(&twice[..13])).is_err(),
            "the second entry is missing"
        );
        assert_eq!(
            LastValues::read(&mut Reader::new(&twice)),
            Err(StateError::Invalid("order of keys"))
        );
    }
}
