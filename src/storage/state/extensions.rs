//! Encodes new state with Protocol Buffers, so that a feature needs a field and no new
//! snapshot version.
//!
//! A snapshot is the hand-written encoding of the existing state, followed by a protobuf message. A
//! message whose fields all have their default values encodes to zero bytes, so a snapshot changes
//! only once a feature is used. That feature must require a new cluster version.

use bytes::Bytes;
use prost::Message;

use crate::state_codec::{Reader, StateError, Writer};

/// Appends `extensions` to a snapshot, which must end here.
pub(crate) fn finish_snapshot(mut out: Writer, extensions: &impl Message) -> Bytes {
    out.raw(&extensions.encode_to_vec());
    out.finish()
}

/// Decodes the rest of a snapshot.
///
/// Protobuf decoders skip unknown fields, which would silently drop state that a newer release
/// wrote. Such a snapshot is rejected.
pub(crate) fn read_extensions<M: Message + Default>(from: Reader<'_>) -> Result<M, StateError> {
    let bytes = from.rest();
    let extensions = M::decode(bytes).map_err(|_| StateError::Trailing(bytes.len()))?;
    match bytes.len().saturating_sub(extensions.encoded_len()) {
        0 => Ok(extensions),
        unknown => Err(StateError::Newer {
            what: "snapshot extension of length",
            number: u32::try_from(unknown).unwrap_or(u32::MAX),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The extensions of a later release.
    #[derive(Clone, PartialEq, Message)]
    struct Later {
        #[prost(uint64, tag = "99")]
        offset: u64,
    }

    #[test]
    fn an_unused_field_leaves_the_snapshot_unchanged() {
        assert_eq!(
            finish_snapshot(Writer::tagged(1), &Later::default()),
            [1].as_slice()
        );
        assert_eq!(read_extensions(Reader::new(&[])), Ok(Later::default()));
    }

    #[test]
    fn a_release_reads_its_own_fields_and_rejects_newer_ones() {
        let snapshot = finish_snapshot(Writer::default(), &Later { offset: 7 });
        assert_eq!(
            read_extensions(Reader::new(&snapshot)),
            Ok(Later { offset: 7 })
        );
        let older = read_extensions::<()>(Reader::new(&snapshot));
        assert!(matches!(older, Err(StateError::Newer { .. })), "{older:?}");
    }
}
