//! StreamsGroupTopologyDescriptionUpdate: sends the processors of a topology to the coordinator
//! (KIP-1331).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A member's description of its topology.
    request StreamsGroupTopologyDescriptionUpdate StreamsGroupTopologyDescriptionUpdateRequest
        -> StreamsGroupTopologyDescriptionUpdateResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The member ID.
        member_id: Text [0..],
        /// The version of the topology.
        topology_epoch: i32 [0..],
        /// The description.
        topology_description: TopologyDescription [0..],
    }

    /// The outcome of the update.
    response StreamsGroupTopologyDescriptionUpdate StreamsGroupTopologyDescriptionUpdateResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }

    /// The processors of a topology.
    part TopologyDescription {
        /// The subtopologies.
        subtopologies: Vec<SubtopologyDescription> [0..],
        /// The global state stores.
        global_stores: Vec<GlobalStore> [0..],
    }

    /// The processors of one subtopology.
    part SubtopologyDescription {
        /// The subtopology ID.
        subtopology_id: Text [0..],
        /// The sources, processors and sinks.
        nodes: Vec<Node> [0..],
    }

    /// A source, processor or sink.
    part Node {
        /// The node's name.
        name: Text [0..] [is Plain],
        /// 1 for a source, 2 for a processor, 3 for a sink.
        node_type: i8 [0..],
        /// The topics of a source.
        source_topics: Vec<Text> [0..] [is Local],
        /// The topic of a sink, if it is fixed.
        sink_topic: Option<Text> [0..] [null 0..] [is Local],
        /// The state stores of a processor.
        stores: Vec<Text> [0..],
        /// The names of the nodes that receive its output.
        successors: Vec<Text> [0..],
    }

    /// A global state store.
    part GlobalStore {
        /// The node that reads its topic.
        source: Node [0..],
        /// The node that updates it.
        processor: Node [0..],
    }
}
