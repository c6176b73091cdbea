//! The requests that the AMQP port makes (decision 51).

use bytes::Bytes;
use ottla_base::ids::TopicId;

use super::share_fetch::AcquiredRecords;
use crate::error_code::ErrorCode;
use crate::value::{Records, Text};
use crate::wire::message;

/// The values of [`OttlaReceiveRequest::mode`].
pub mod receive_mode {
    /// Acquires records, but no last delivery.
    pub const ACQUIRE: i8 = 0;
    /// Acquires records, or one record's last delivery.
    pub const ACQUIRE_ANY: i8 = 1;
    /// Returns the available records of the first partition without locking them.
    pub const BROWSE: i8 = 2;
    /// Forgets the consumer, and releases its locks.
    pub const CLOSE: i8 = 3;
}

/// The values of [`OttlaReceiveResponse::status`].
pub mod receive_status {
    /// No other record is available.
    pub const EMPTY: i8 = 0;
    /// More records may be available.
    pub const MORE: i8 = 1;
    /// The record is delivered for the last time.
    pub const LAST_DELIVERY: i8 = 2;
    /// The next record has one delivery left.
    pub const NEEDS_ISOLATION: i8 = 3;
    /// The consumer holds as many records as it may.
    pub const AT_LIMIT: i8 = 4;
    /// The records cannot be read yet.
    pub const BUSY: i8 = 5;
}

/// The values of [`OttlaAmqpRequest::action`].
pub mod amqp_action {
    /// Describes the broker's AMQP clients.
    pub const DESCRIBE: i8 = 0;
    /// Claims a name for an owner, for as long as the connection lasts.
    pub const CLAIM: i8 = 1;
    /// Gives up a claim.
    pub const UNCLAIM: i8 = 2;
    /// Checks that a temporary destination exists, and adds the message if there is one.
    pub const SEND: i8 = 3;
}

message! {
    /// The first such request makes the connection multiplexed. Later ones keep it alive.
    request OttlaMultiplex OttlaMultiplexRequest -> OttlaMultiplexResponse {
        /// The correlation ids of the requests that are to stop waiting. They are still answered.
        canceled: Vec<i32> [0..],
        /// Whether the locks of its consumers outlast the connection.
        keeps_locks: bool [0..],
    }

    /// The response to [`OttlaMultiplexRequest`].
    response OttlaMultiplex OttlaMultiplexResponse {
        /// How long the request was throttled.
        throttle_time_ms: i32 [0..],
    }

    /// A consumer's request for records. The connection must be multiplexed.
    request OttlaReceive OttlaReceiveRequest -> OttlaReceiveResponse {
        /// The share group.
        group_id: Text [0..] [is Key],
        /// The consumer, which holds the locks.
        member_id: Text [0..],
        /// One of [`receive_mode`].
        mode: i8 [0..],
        /// The topic.
        topic_id: TopicId [0..] [is Id],
        /// The partitions that this broker leads.
        partitions: Vec<i32> [0..],
        /// The most records to return. With 0, the request is only checked.
        max_records: i32 [0..],
        /// How long to wait for a record.
        max_wait_ms: i32 [0..],
        /// The offset from which to browse.
        offset: i64 [0..],
        /// The JMS selector, or an empty text. It must not change between requests.
        selector: Text [0..] [is Plain],
        /// The hash of the AMQP client whose messages do not match, or 0.
        excluded_origin: i64 [0..],
        /// If set, it must equal the group's `share.subscription.id`. Records that do not match are
        /// then skipped for the whole group.
        subscription_id: Text [0..] [is Plain],
    }

    /// The response to [`OttlaReceiveRequest`]. Its records are of one partition.
    response OttlaReceive OttlaReceiveResponse {
        /// How long the request was throttled.
        throttle_time_ms: i32 [0..],
        /// The error, if any.
        error_code: ErrorCode [0..],
        /// The reason for the error.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// One of [`receive_status`].
        status: i8 [0..],
        /// How long the locks last.
        acquisition_lock_timeout_ms: i32 [0..],
        /// The partition of the records.
        partition_index: i32 [0..],
        /// The offset from which browsing continues.
        next_offset: i64 [0..],
        /// The batches that contain the records.
        records: Records [0..],
        /// The offsets of the records.
        acquired_records: Vec<AcquiredRecords> [0..],
    }

    /// A request to a broker's AMQP service.
    request OttlaAmqp OttlaAmqpRequest -> OttlaAmqpResponse {
        /// One of [`amqp_action`].
        action: i8 [0..],
        /// The claimed name, or the address of the temporary destination.
        name: Text [0..] [is Plain],
        /// The owner of the claim, or the hash of the message's sender.
        owner: i64 [0..],
        /// The encoded message, or nothing.
        message: Bytes [0..] [is Plain],
    }

    /// The response to [`OttlaAmqpRequest`].
    response OttlaAmqp OttlaAmqpResponse {
        /// How long the request was throttled.
        throttle_time_ms: i32 [0..],
        /// The error, if any.
        error_code: ErrorCode [0..],
        /// The reason for the error.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The number of open connections.
        connection_count: i32 [0..],
        /// The number of links on which clients send.
        producer_count: i32 [0..],
        /// The number of links on which clients receive.
        consumer_count: i32 [0..],
        /// The links with the most unsettled messages, and then with the most messages.
        links: Vec<AmqpLink> [0..],
    }

    /// A link of an AMQP client.
    part AmqpLink {
        /// The client's container id, which is its JMS client id.
        container_id: Text [0..] [is Plain],
        /// The user, or an empty text for an anonymous client.
        user: Text [0..] [is Plain],
        /// The client's address and port.
        client_host: Text [0..] [is Plain],
        /// The address of the link's source or target.
        address: Text [0..] [is Plain],
        /// Whether the client receives on the link.
        is_consumer: bool [0..],
        /// The messages since the link was attached.
        messages: i64 [0..],
        /// The messages that have no outcome yet.
        unsettled: i64 [0..],
    }
}
