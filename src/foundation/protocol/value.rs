//! The two wire types that share memory with the frame they were decoded from: strings and record
//! batches.
//!
//! Both types keep their whole frame alive, so a value that outlives its request must be copied
//! ([`Text::detached`]). Invariant: a [`Text`] always holds valid UTF-8, which every constructor
//! ensures.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use bytes::Bytes;

/// A string that shares memory with its frame. Cloning it does not copy the bytes.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Text(Bytes);

impl Text {
    /// Wraps `bytes` as a string. Returns `None` if they are not valid UTF-8.
    #[must_use]
    pub fn from_utf8(bytes: Bytes) -> Option<Self> {
        std::str::from_utf8(&bytes).is_ok().then_some(Self(bytes))
    }

    /// Wraps a static string without copying it.
    #[must_use]
    pub fn from_static(text: &'static str) -> Self {
        Self(Bytes::from_static(text.as_bytes()))
    }

    /// Returns the contents as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("the text was validated on construction")
    }

    /// Returns the length in bytes. This is faster than `str::len` via [`Text::as_str`], which
    /// revalidates the UTF-8.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the string is empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a copy that does not keep the frame alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Returns the contents without validating them again.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Removes `prefix` without copying. Returns whether the text started with it.
    pub fn remove_prefix(&mut self, prefix: &str) -> bool {
        let has_prefix = self.0.starts_with(prefix.as_bytes());
        if has_prefix {
            bytes::Buf::advance(&mut self.0, prefix.len());
        }
        has_prefix
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for Text {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

/// Hashing, ordering and equality match those of `str`, which also compares UTF-8 byte by byte.
impl Borrow<str> for Text {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl Ord for Text {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq<str> for Text {
    fn eq(&self, other: &str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(Bytes::from(text))
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// Record batches in wire format. A decoded value has one slice, while a response may have several
/// slices of log segment files.
///
/// Equality compares the bytes, regardless of how they are split into slices.
#[derive(Clone, Default)]
pub struct Records {
    // The first slice is stored inline, so that the common single-slice case needs no allocation.
    first: Bytes,
    more: Vec<Bytes>,
}

impl Records {
    /// Returns the total length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slices().map(Bytes::len).sum()
    }

    /// Returns whether the total length is zero.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slices().all(Bytes::is_empty)
    }

    /// Returns the slices in order.
    pub fn slices(&self) -> impl Iterator<Item = &Bytes> {
        std::iter::once(&self.first).chain(&self.more)
    }

    /// Returns all bytes as one buffer. This copies only if there are several slices.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        if self.more.is_empty() {
            return self.first;
        }
        let mut all = Vec::with_capacity(self.len());
        self.slices().for_each(|slice| all.extend_from_slice(slice));
        Bytes::from(all)
    }
}

impl From<Bytes> for Records {
    fn from(slice: Bytes) -> Self {
        Self {
            first: slice,
            more: Vec::new(),
        }
    }
}

impl From<Vec<Bytes>> for Records {
    fn from(mut slices: Vec<Bytes>) -> Self {
        match slices.len() {
            0 => Self::default(),
            1 => Self::from(slices.swap_remove(0)),
            _ => Self {
                first: Bytes::new(),
                more: slices,
            },
        }
    }
}

impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        self.slices().flatten().eq(other.slices().flatten())
    }
}

impl Eq for Records {}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of records", self.len())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn text_keys_can_be_looked_up_by_str_and_invalid_utf8_is_rejected() {
        let map = BTreeMap::from([(Text::from("ö"), 1), (Text::from("a"), 2)]);
        assert_eq!(map.get("ö"), Some(&1));
        assert!(Text::from_utf8(Bytes::from_static(b"\xff")).is_none());
        assert_eq!(Text::from("a").detached(), "a");
    }

    #[test]
    fn records_are_equal_regardless_of_how_they_are_split_into_slices() {
        let whole = Records::from(Bytes::from_static(b"abcd"));
        let cut = Records::from(vec![
            Bytes::from_static(b"a"),
            Bytes::new(),
            Bytes::from_static(b"bcd"),
        ]);
        assert_eq!(whole, cut);
        assert_eq!(cut.len(), 4);
        assert_eq!(cut.into_bytes(), "abcd");
        assert!(Records::from(Vec::new()).is_empty());
    }
}
