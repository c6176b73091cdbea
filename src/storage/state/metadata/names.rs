//! Topic name validation and the names of internal topics.

use super::error::{ControllerError, ErrorKind};

/// The maximum length of a topic name, in bytes. This matches Kafka, which uses the topic name in
/// file names.
pub const NAME_BYTES_MAX: usize = 249;

/// The topic whose partitions coordinate groups.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic whose partitions coordinate transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The names of internal topics.
pub(super) const INTERNAL: [&str; 3] = [OFFSETS_TOPIC, "__share_group_state", TRANSACTIONS_TOPIC];

/// The name of Kafka's metadata log, which is reserved and cannot be used for a topic.
const CLUSTER_METADATA: &str = "__cluster_metadata";

/// Returns whether the topic is internal. Clients may not produce to internal topics.
#[must_use]
pub fn is_internal(name: &str) -> bool {
    INTERNAL.contains(&name)
}

/// Validates a topic name, without checking for conflicts with existing topics.
///
/// # Errors
/// Returns [`ErrorKind::InvalidTopic`] for an illegal name, or [`ErrorKind::InvalidRequest`] for
/// the reserved name `__cluster_metadata`.
pub fn check_name(name: &str) -> Result<(), ControllerError> {
    let invalid = |why: &str| {
        Err(ControllerError::new(
            ErrorKind::InvalidTopic,
            format!("Topic name is invalid: {why}"),
        ))
    };
    match name {
        "" => invalid("the empty string is not allowed"),
        "." => invalid("'.' is not allowed"),
        ".." => invalid("'..' is not allowed"),
        CLUSTER_METADATA => {
            let message = format!("Creation of internal topic {CLUSTER_METADATA} is prohibited.");
            Err(ControllerError::new(ErrorKind::InvalidRequest, message))
        }
        // Kafka limits the number of characters. In a legal name, every character is one byte.
        name if name.encode_utf16().count() > NAME_BYTES_MAX => invalid(&format!(
            "the length of '{name}' is longer than the max allowed length {NAME_BYTES_MAX}"
        )),
        name if !name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) =>
        {
            invalid(&format!(
                "'{name}' contains one or more characters other than ASCII alphanumerics, '.', \
                 '_' and '-'"
            ))
        }
        _ => Ok(()),
    }
}

/// Returns the topic name as it appears in metric names, with `.` replaced by `_`. Two topics
/// collide if their keys are equal.
pub(super) fn collision_key(name: &str) -> String {
    name.replace('.', "_")
}

/// Like [`check_name`], for a name that may have a namespace.
///
/// # Errors
/// Fails if the name after the namespace is invalid.
pub fn check_stored_name(name: &str) -> Result<(), ControllerError> {
    check_name(ottla_base::namespace::local(name))
}

/// Like [`check_stored_name`], for a new topic or view. The internal topics are those of the default tenant.
pub(super) fn check_new_name(name: &str) -> Result<(), ControllerError> {
    let local = ottla_base::namespace::local(name);
    if local.len() < name.len() && is_internal(local) {
        let why = format!("The name {local} is reserved for an internal topic.");
        return Err(ControllerError::new(ErrorKind::InvalidTopic, why));
    }
    check_name(local)
}
