//! OttlaBalance, the part of Ottla's admin API that explains and controls the balancer. Only the
//! controller leader serves it.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// Changes the balancer's settings if asked to, and describes its next moves.
    request OttlaBalance OttlaBalanceRequest -> OttlaBalanceResponse {
        /// Whether to pause the balancer. Takes precedence over `resume`.
        pause: bool [0..],
        /// Whether to resume the balancer.
        resume: bool [0..],
        /// The topics whose manually assigned partitions the balancer may move again.
        release_topics: Vec<Text> [0..] [is Topic],
    }

    /// The response to [`OttlaBalanceRequest`].
    response OttlaBalance OttlaBalanceResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// `off`, `paused`, `moving`, `waiting`, `blocked` or `balanced`.
        state: Text [0..],
        /// The number of running reassignments.
        moving: i32 [0..],
        /// The brokers that have not been healthy for long enough to receive replicas.
        waiting_for: Vec<i32> [0..],
        /// The next moves, as if the balancer were on.
        moves: Vec<PlannedMove> [0..],
        /// What no move can fix.
        problems: Vec<BalanceProblem> [0..],
        /// The topics with manually assigned partitions.
        manual_topics: Vec<ManualTopic> [0..],
    }

    /// A change to one partition's replicas.
    part PlannedMove {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The partition index.
        partition: i32 [0..],
        /// The current brokers, with the preferred leader first.
        replicas: Vec<i32> [0..],
        /// The brokers after the move.
        new_replicas: Vec<i32> [0..],
        /// The name of the goal.
        goal: Text [0..],
        /// The reason for the move.
        reason: Text [0..] [is Message],
    }

    /// A goal that the balancer cannot meet.
    part BalanceProblem {
        /// The name of the goal.
        goal: Text [0..],
        /// The cause.
        reason: Text [0..] [is Message],
    }

    /// A topic with manually assigned partitions.
    part ManualTopic {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The number of manually assigned partitions.
        partitions: i32 [0..],
        /// How many of those have a majority in one rack.
        rack_violations: i32 [0..],
    }
}
