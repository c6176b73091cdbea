//! WriteTxnMarkers: writes the markers that end transactions in partitions.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to write transaction markers.
    request WriteTxnMarkers WriteTxnMarkersRequest -> WriteTxnMarkersResponse {
        /// The markers to write.
        markers: Vec<WritableTxnMarker> [0..],
    }

    /// A marker that ends one producer's transaction.
    part WritableTxnMarker {
        /// The producer ID.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// `true` to commit the transaction, `false` to abort it.
        transaction_result: bool [0..],
        /// The requested topics.
        topics: Vec<WritableTxnMarkerTopic> [0..],
        /// The leader epoch of the coordinator's partition.
        coordinator_epoch: i32 [0..],
        /// The transaction protocol version that the transaction used (KIP-1228).
        transaction_version: i8 [2..] [ignorable],
    }

    /// A set of partitions of one topic.
    part WritableTxnMarkerTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The partition indexes.
        partition_indexes: Vec<i32> [0..],
    }

    /// The results of writing the markers.
    response WriteTxnMarkers WriteTxnMarkersResponse {
        /// The results for each marker.
        markers: Vec<WritableTxnMarkerResult> [0..],
    }

    /// The results for one producer's marker.
    part WritableTxnMarkerResult {
        /// The producer ID.
        producer_id: i64 [0..],
        /// The results for each topic.
        topics: Vec<WritableTxnMarkerTopicResult> [0..],
    }

    /// The results for one topic.
    part WritableTxnMarkerTopicResult {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<WritableTxnMarkerPartitionResult> [0..],
    }

    /// The result for one partition.
    part WritableTxnMarkerPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
}
