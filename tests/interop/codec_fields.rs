//! Compares a message with that of the kafka-protocol crate, field by field.

use crate::codec::debug::Value;

/// Fields from versions that the other codec does not support, each paired with a prefix of its
/// message name.
const NEWER_FIELDS: &[(&str, &str)] = &[
    ("ApiVersionsRequest", "cluster_id"),
    ("ApiVersionsRequest", "node_id"),
    ("DeleteGroupsResponse", "error_message"),
    ("DescribeLogDirsResponse", "is_cordoned"),
    ("DescribeShareGroupOffsetsResponse", "lag"),
    ("ShareAcknowledgeRequest", "is_renew_ack"),
    ("ShareAcknowledgeResponse", "acquisition_lock_timeout_ms"),
    ("ShareFetchRequest", "is_renew_ack"),
    ("ShareFetchRequest", "lock_holder"),
    ("ShareFetchRequest", "share_acquire_mode"),
    ("TxnOffsetCommit", "topic_id"),
    ("WriteTxnMarkersRequest", "transaction_version"),
];
/// Fields that have a different name in the other codec. Kafka has since renamed the first, and the
/// second is a Rust keyword.
const RENAMED: &[(&str, &str)] = &[
    ("generation_id_or_member_epoch", "generation_id"),
    ("match_name", "_match"),
];

impl Value {
    /// Asserts that `other` has every field of this value with the same content; it may have more
    /// fields.
    pub fn assert_said_by(&self, other: &Self, what: &str) {
        match (self, other) {
            (Self::Struct(ours), Self::Struct(theirs)) => {
                let is_newer = |name: &str| {
                    NEWER_FIELDS
                        .iter()
                        .any(|(of, field)| what.starts_with(of) && name == *field)
                };
                for (name, value) in ours.iter().filter(|(name, _)| !is_newer(name)) {
                    let said = theirs
                        .get(name)
                        .or_else(|| theirs.get(RENAMED.iter().find(|(ours, _)| name == ours)?.1));
                    let said = said.unwrap_or_else(|| panic!("{what}: they have no field {name}"));
                    value.assert_said_by(said, &format!("{what}, {name}"));
                }
            }
            (Self::List(ours), Self::List(theirs)) if ours.len() == theirs.len() => {
                ours.iter()
                    .zip(theirs)
                    .for_each(|(value, said)| value.assert_said_by(said, what));
            }
            // Where the version lacks a field, we have null and Kafka's default is empty.
            (Self::Atom(ours), Self::Atom(theirs)) if ours == "None" && theirs == "\"\"" => {}
            (Self::Atom(ours), Self::List(theirs)) if ours == "None" && theirs.is_empty() => {}
            // Records are compared as bytes.
            (Self::Atom(ours), Self::Atom(_)) if ours.ends_with(" bytes of records") => {}
            // An id that only the other codec prints as a UUID.
            (Self::List(ours), Self::Atom(theirs)) if ours.len() == 16 => {
                let hex = ours.iter().map(|byte| match byte {
                    Self::Atom(byte) => format!("{:02x}", byte.parse::<u8>().expect("a byte")),
                    _ => panic!("{what}: not bytes"),
                });
                assert_eq!(hex.collect::<String>(), theirs.replace('-', ""), "{what}");
            }
            _ => assert_eq!(self, other, "{what}"),
        }
    }
}
