//! The table of Kafka error codes as of Kafka 4.3, with the name, retry behavior and description of
//! each.

use std::fmt;

/// A Kafka error code. Codes that are not in the table are preserved unchanged.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(pub i16);

/// Whether a client may retry a request that failed with an error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    /// A retry would fail in the same way.
    No,
    /// The same request may succeed later.
    Yes,
    /// The same request may succeed on another broker after a metadata refresh.
    Elsewhere,
}

macro_rules! error_codes {
    ($($code:literal $name:ident $again:ident $meaning:literal)*) => {
        impl ErrorCode {
            $(
                #[doc = $meaning]
                pub const $name: Self = Self($code);
            )*

            /// All known error codes, in ascending order.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            fn row(self) -> Option<(&'static str, Retry, &'static str)> {
                match self.0 {
                    $($code => Some((stringify!($name), Retry::$again, $meaning)),)*
                    _ => None,
                }
            }
        }
    };
}

error_codes! {
    -1 UNKNOWN_SERVER_ERROR No "The broker encountered an unexpected error."
    0 NONE No "No error."
    1 OFFSET_OUT_OF_RANGE No "The offset is outside the partition's range of offsets."
    2 CORRUPT_MESSAGE Yes "The batch failed its CRC check, has an invalid size, or is otherwise corrupt."
    3 UNKNOWN_TOPIC_OR_PARTITION Elsewhere "This broker has no such topic or partition."
    4 INVALID_FETCH_SIZE No "The fetch size is not valid."
    5 LEADER_NOT_AVAILABLE Elsewhere "The partition has no leader at the moment."
    6 NOT_LEADER_OR_FOLLOWER Elsewhere "This broker is not the leader or a replica of the partition."
    7 REQUEST_TIMED_OUT Yes "The request was not completed in time."
    8 BROKER_NOT_AVAILABLE No "The broker is not available."
    9 REPLICA_NOT_AVAILABLE Elsewhere "The replica is not available on this broker."
    10 MESSAGE_TOO_LARGE No "The batch is larger than the topic allows."
    11 STALE_CONTROLLER_EPOCH No "The controller epoch is stale because another controller has taken over."
    12 OFFSET_METADATA_TOO_LARGE No "The metadata of the committed offset is too large."
    13 NETWORK_EXCEPTION Elsewhere "The connection was closed before a response was received."
    14 COORDINATOR_LOAD_IN_PROGRESS Yes "The coordinator is still loading its state."
    15 COORDINATOR_NOT_AVAILABLE Yes "There is no coordinator at the moment."
    16 NOT_COORDINATOR Yes "This broker is not the coordinator."
    17 INVALID_TOPIC_EXCEPTION No "The topic name is not valid, or the operation is not allowed on this topic."
    18 RECORD_LIST_TOO_LARGE No "The batch is larger than a segment."
    19 NOT_ENOUGH_REPLICAS Yes "There are too few in-sync replicas; nothing was written."
    20 NOT_ENOUGH_REPLICAS_AFTER_APPEND Yes "The records were written, but to fewer in-sync replicas than required."
    21 INVALID_REQUIRED_ACKS No "The value of acks must be -1, 0 or 1."
    22 ILLEGAL_GENERATION No "The generation id does not match the group's current generation."
    23 INCONSISTENT_GROUP_PROTOCOL No "The member's protocols are empty or incompatible with the group's."
    24 INVALID_GROUP_ID No "The group id is not valid."
    25 UNKNOWN_MEMBER_ID No "The coordinator does not know this member."
    26 INVALID_SESSION_TIMEOUT No "The session timeout is outside the range that the broker allows."
    27 REBALANCE_IN_PROGRESS No "The group is rebalancing, so the member must rejoin."
    28 INVALID_COMMIT_OFFSET_SIZE No "The offsets to commit are too large."
    29 TOPIC_AUTHORIZATION_FAILED No "Not authorized to access the topic."
    30 GROUP_AUTHORIZATION_FAILED No "Not authorized to access the group."
    31 CLUSTER_AUTHORIZATION_FAILED No "Not authorized to perform this cluster operation."
    32 INVALID_TIMESTAMP No "A record's timestamp is outside the range that the topic allows."
    33 UNSUPPORTED_SASL_MECHANISM No "The broker does not offer this SASL mechanism."
    34 ILLEGAL_SASL_STATE No "The request is not valid in the current SASL state."
    35 UNSUPPORTED_VERSION No "The broker does not support this version of the API."
    36 TOPIC_ALREADY_EXISTS No "A topic with this name already exists."
    37 INVALID_PARTITIONS No "The number of partitions is not valid."
    38 INVALID_REPLICATION_FACTOR No "The replication factor is below 1 or above the number of brokers."
    39 INVALID_REPLICA_ASSIGNMENT No "The assignment of replicas is not valid."
    40 INVALID_CONFIG No "The configuration is not valid."
    41 NOT_CONTROLLER Yes "This broker is not the controller."
    42 INVALID_REQUEST No "The request is malformed or inconsistent."
    43 UNSUPPORTED_FOR_MESSAGE_FORMAT No "The stored message format version does not support the request."
    44 POLICY_VIOLATION No "The request violates a cluster policy."
    45 OUT_OF_ORDER_SEQUENCE_NUMBER No "The producer's sequence number is out of order."
    46 DUPLICATE_SEQUENCE_NUMBER No "The producer's sequence number is a duplicate."
    47 INVALID_PRODUCER_EPOCH No "The producer epoch is stale."
    48 INVALID_TXN_STATE No "The transaction is not in a state that allows the operation."
    49 INVALID_PRODUCER_ID_MAPPING No "The producer id is not currently assigned to the transactional id."
    50 INVALID_TRANSACTION_TIMEOUT No "The transaction timeout is longer than the broker allows."
    51 CONCURRENT_TRANSACTIONS Yes "Another operation on the same transaction is in progress."
    52 TRANSACTION_COORDINATOR_FENCED No "The coordinator that wrote the marker has been replaced."
    53 TRANSACTIONAL_ID_AUTHORIZATION_FAILED No "Not authorized to use the transactional id."
    54 SECURITY_DISABLED No "Security features are disabled."
    55 OPERATION_NOT_ATTEMPTED No "The operation was not attempted because another part of the request failed."
    56 KAFKA_STORAGE_ERROR Elsewhere "The broker cannot use the disk that holds the partition."
    57 LOG_DIR_NOT_FOUND No "The broker has no such data directory."
    58 SASL_AUTHENTICATION_FAILED No "Authentication failed."
    59 UNKNOWN_PRODUCER_ID No "The partition no longer has any state for this producer."
    60 REASSIGNMENT_IN_PROGRESS No "The partition is being reassigned."
    61 DELEGATION_TOKEN_AUTH_DISABLED No "Delegation tokens are disabled."
    62 DELEGATION_TOKEN_NOT_FOUND No "There is no such delegation token."
    63 DELEGATION_TOKEN_OWNER_MISMATCH No "The principal is not the owner or a renewer of the delegation token."
    64 DELEGATION_TOKEN_REQUEST_NOT_ALLOWED No "Delegation token requests are not allowed on this connection."
    65 DELEGATION_TOKEN_AUTHORIZATION_FAILED No "Not authorized to access the delegation token."
    66 DELEGATION_TOKEN_EXPIRED No "The delegation token has expired."
    67 INVALID_PRINCIPAL_TYPE No "Principals of this type are not supported."
    68 NON_EMPTY_GROUP No "The group has members."
    69 GROUP_ID_NOT_FOUND No "There is no such group."
    70 FETCH_SESSION_ID_NOT_FOUND Yes "There is no such fetch session."
    71 INVALID_FETCH_SESSION_EPOCH Yes "The fetch session epoch is not valid."
    72 LISTENER_NOT_FOUND Elsewhere "The leader has no listener that matches the one the request was sent to."
    73 TOPIC_DELETION_DISABLED No "Topic deletion is disabled."
    74 FENCED_LEADER_EPOCH Elsewhere "The leader epoch in the request is older than the broker's."
    75 UNKNOWN_LEADER_EPOCH Yes "The leader epoch in the request is newer than the broker's."
    76 UNSUPPORTED_COMPRESSION_TYPE No "This version of the API does not support the compression type."
    77 STALE_BROKER_EPOCH No "The broker epoch is stale."
    78 OFFSET_NOT_AVAILABLE Yes "The new leader's high watermark has not caught up yet."
    79 MEMBER_ID_REQUIRED No "The member must rejoin with the member id returned with this error."
    80 PREFERRED_LEADER_NOT_AVAILABLE Elsewhere "The preferred leader is not available."
    81 GROUP_MAX_SIZE_REACHED No "The group is full."
    82 FENCED_INSTANCE_ID No "Another member has registered with the same group instance id."
    83 ELIGIBLE_LEADERS_NOT_AVAILABLE Elsewhere "No eligible leader is available."
    84 ELECTION_NOT_NEEDED Elsewhere "The partition does not need a leader election."
    85 NO_REASSIGNMENT_IN_PROGRESS No "The partition is not being reassigned."
    86 GROUP_SUBSCRIBED_TO_TOPIC No "The group is subscribed to the topic, so its offsets cannot be deleted."
    87 INVALID_RECORD No "A record or batch failed validation on the broker."
    88 UNSTABLE_OFFSET_COMMIT Yes "An open transaction has pending offset commits."
    89 THROTTLING_QUOTA_EXCEEDED Yes "The throttling quota has been exceeded."
    90 PRODUCER_FENCED No "A newer producer uses the same transactional id."
    91 RESOURCE_NOT_FOUND No "The request names a resource that does not exist."
    92 DUPLICATE_RESOURCE No "The request names a resource twice."
    93 UNACCEPTABLE_CREDENTIAL No "The credential is not acceptable."
    94 INCONSISTENT_VOTER_SET No "The sender and the receiver disagree about the set of voters."
    95 INVALID_UPDATE_VERSION No "The requested feature version is not valid."
    96 FEATURE_UPDATE_FAILED No "Features could not be updated."
    97 PRINCIPAL_DESERIALIZATION_FAILURE No "The principal of a forwarded request could not be read."
    98 SNAPSHOT_NOT_FOUND No "There is no such snapshot."
    99 POSITION_OUT_OF_RANGE No "The position is outside the snapshot."
    100 UNKNOWN_TOPIC_ID Elsewhere "This broker has no topic with that id."
    101 DUPLICATE_BROKER_REGISTRATION No "The broker id is in use."
    102 BROKER_ID_NOT_REGISTERED No "No broker with that id is registered."
    103 INCONSISTENT_TOPIC_ID Elsewhere "The topic id in the request does not match the partition's log."
    104 INCONSISTENT_CLUSTER_ID No "The cluster id in the request does not match this cluster."
    105 TRANSACTIONAL_ID_NOT_FOUND No "There is no such transactional id."
    106 FETCH_SESSION_TOPIC_ID_ERROR Yes "The fetch session mixes requests with and without topic ids."
    107 INELIGIBLE_REPLICA No "The new in-sync replica set contains an ineligible replica."
    108 NEW_LEADER_ELECTED No "The partition state was updated, but the leader has changed."
    109 OFFSET_MOVED_TO_TIERED_STORAGE No "The offset is in tiered storage now."
    110 FENCED_MEMBER_EPOCH No "The member epoch is fenced: the member must revoke all its partitions and rejoin."
    111 UNRELEASED_INSTANCE_ID No "Another member of the group still uses the instance id."
    112 UNSUPPORTED_ASSIGNOR No "The group does not support the assignor."
    113 STALE_MEMBER_EPOCH No "The member epoch is stale: retry with the epoch from the next heartbeat."
    114 MISMATCHED_ENDPOINT_TYPE No "The request was sent to an endpoint of the wrong type."
    115 UNSUPPORTED_ENDPOINT_TYPE No "This endpoint type is not supported."
    116 UNKNOWN_CONTROLLER_ID No "There is no controller with that id."
    117 UNKNOWN_SUBSCRIPTION_ID No "The telemetry subscription is unknown or outdated."
    118 TELEMETRY_TOO_LARGE No "The telemetry is larger than the broker accepts."
    119 INVALID_REGISTRATION No "The controller rejected the broker's registration."
    120 TRANSACTION_ABORTABLE No "The transaction failed; the client can abort it and continue."
    121 INVALID_RECORD_STATE No "The record is not in a state that can be acknowledged."
    122 SHARE_SESSION_NOT_FOUND Yes "There is no such share session."
    123 INVALID_SHARE_SESSION_EPOCH Yes "The share session epoch is not valid."
    124 FENCED_STATE_EPOCH No "The state epoch does not match the share group's state."
    125 INVALID_VOTER_KEY No "The voter key does not match the receiving replica."
    126 DUPLICATE_VOTER No "The voter is already in the voter set."
    127 VOTER_NOT_FOUND No "The voter is not in the voter set."
    128 INVALID_REGULAR_EXPRESSION No "The regular expression is not valid."
    129 REBOOTSTRAP_REQUIRED No "The client's metadata is stale: the client must bootstrap again."
    130 STREAMS_INVALID_TOPOLOGY No "The topology is not valid."
    131 STREAMS_INVALID_TOPOLOGY_EPOCH No "The topology epoch is not valid."
    132 STREAMS_TOPOLOGY_FENCED No "The topology epoch is outdated."
    133 SHARE_SESSION_LIMIT_REACHED Yes "The limit on share sessions has been reached."
}

impl ErrorCode {
    /// Returns whether the code is anything other than `NONE`.
    #[must_use]
    pub fn is_error(self) -> bool {
        self != Self::NONE
    }

    /// Returns Kafka's name for the code, or `UNKNOWN` if the code is not in the table.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().map_or("UNKNOWN", |(name, _, _)| name)
    }

    /// Returns a one-sentence description of the error.
    #[must_use]
    pub fn meaning(self) -> &'static str {
        self.row().map_or(
            "The error code is unknown to this version of Ottla.",
            |(_, _, meaning)| meaning,
        )
    }

    /// Returns whether a retry may succeed, on this broker or on another one.
    #[must_use]
    pub fn is_retriable(self) -> bool {
        self.row().is_some_and(|(_, again, _)| again != Retry::No)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.0)
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_are_contiguous() {
        let codes: Vec<i16> = ErrorCode::ALL.iter().map(|code| code.0).collect();
        assert_eq!(codes, (-1..=133).collect::<Vec<_>>());
    }

    #[test]
    fn retriable_error_codes_match_kafka() {
        let needs_refresh = |code: &ErrorCode| matches!(code.row(), Some((_, Retry::Elsewhere, _)));
        let retriable = |metadata: bool| -> Vec<i16> {
            let picked = ErrorCode::ALL
                .iter()
                .filter(|code| code.is_retriable() && needs_refresh(code) == metadata);
            picked.map(|code| code.0).collect()
        };
        assert_eq!(
            retriable(false),
            [
                2, 7, 14, 15, 16, 19, 20, 41, 51, 70, 71, 75, 78, 88, 89, 106, 122, 123, 133
            ]
        );
        assert_eq!(
            retriable(true),
            [3, 5, 6, 9, 13, 56, 72, 74, 80, 83, 84, 100, 103]
        );
    }

    #[test]
    fn an_unknown_error_code_is_preserved_and_not_retriable() {
        let code = ErrorCode(999);
        assert_eq!(code.to_string(), "UNKNOWN (999)");
        assert!(code.is_error() && !code.is_retriable());
        assert_eq!(
            format!("{:?}", ErrorCode::NOT_CONTROLLER),
            "NOT_CONTROLLER (41)"
        );
    }
}
