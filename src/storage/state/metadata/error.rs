//! The errors with which the controller rejects a request. Each has a kind, which maps to a Kafka
//! error code, and a message for the client.

/// The kinds of controller errors. Each variant documents the Kafka error code that it maps to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErrorKind {
    /// `INVALID_TOPIC_EXCEPTION`.
    InvalidTopic,
    /// `TOPIC_ALREADY_EXISTS`.
    TopicExists,
    /// `UNKNOWN_TOPIC_OR_PARTITION`.
    UnknownTopic,
    /// `UNKNOWN_TOPIC_ID`.
    UnknownTopicId,
    /// `INVALID_PARTITIONS`.
    InvalidPartitions,
    /// `INVALID_REPLICATION_FACTOR`.
    InvalidReplicationFactor,
    /// `INVALID_REPLICA_ASSIGNMENT`.
    InvalidReplicaAssignment,
    /// `NO_REASSIGNMENT_IN_PROGRESS`.
    NoReassignment,
    /// `INVALID_CONFIG`.
    InvalidConfig,
    /// `INVALID_REQUEST`.
    InvalidRequest,
    /// `POLICY_VIOLATION`: the request would violate a cluster limit or precondition.
    Limit,
    /// `BROKER_ID_NOT_REGISTERED`.
    UnknownBroker,
    /// `UNKNOWN_SERVER_ERROR`: all IDs have been allocated.
    Exhausted,
}

/// The error with which the controller rejects a request or one item of a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ControllerError {
    /// The error kind, which determines the Kafka error code.
    pub kind: ErrorKind,
    /// The human-readable reason, using Kafka's message where one exists.
    pub message: String,
}

impl ControllerError {
    /// Creates an error.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
        }
    }

    pub(super) fn unknown_topic() -> Self {
        Self::new(
            ErrorKind::UnknownTopic,
            "This server does not host this topic-partition.",
        )
    }
}
