//! The client side of a fetch session (KIP-227). As in the Java consumer, the first request lists
//! every partition, and later requests list only those whose fetch offset has changed.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FetchRequest;

/// A fetch session for a fixed list of partitions of one topic.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    /// The session id, or 0 if the broker has not created a session.
    id: i32,
    epoch: i32,
    /// The fetch offsets that the broker has cached, in the order of the full request.
    cached_offsets: Vec<i64>,
}

impl FetchSession {
    /// Converts a full request into the next request of this session.
    pub(super) fn next_request(&mut self, mut request: FetchRequest) -> FetchRequest {
        request.session_id = self.id;
        request.session_epoch = self.epoch;

        let partitions = &mut request.topics[0].partitions;
        if self.id == 0 {
            self.cached_offsets = partitions.iter().map(|it| it.fetch_offset).collect();
            return request;
        }

        let mut cached_offsets = self.cached_offsets.iter_mut();
        partitions.retain(|partition| {
            let cached = cached_offsets.next().expect("the partitions do not change");
            std::mem::replace(cached, partition.fetch_offset) != partition.fetch_offset
        });
        if partitions.is_empty() {
            request.topics.clear();
        }
        request
    }

    /// Advances the session after a response. If the broker has evicted or declined the session,
    /// the next request asks for a new one.
    ///
    /// # Errors
    /// Returns the response's error code unless a new session resolves it.
    pub(super) fn advance(&mut self, error: ErrorCode, session_id: i32) -> Result<(), ErrorCode> {
        match error {
            ErrorCode::NONE if session_id != 0 => {
                self.id = session_id;
                self.epoch = self.epoch.checked_add(1).unwrap_or(1);
            }
            ErrorCode::NONE | ErrorCode::FETCH_SESSION_ID_NOT_FOUND => *self = Self::default(),
            error => return Err(error),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic};

    use super::*;

    /// Returns the session id, the epoch and the partitions of the next request.
    fn send(session: &mut FetchSession, offsets: [i64; 3]) -> (i32, i32, Vec<i32>) {
        let partition = |(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            ..FetchPartition::default()
        };
        let request = session.next_request(FetchRequest {
            topics: vec![FetchTopic {
                partitions: (0..).zip(offsets).map(partition).collect(),
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        });
        let listed = request.topics.iter().flat_map(|topic| &topic.partitions);
        let listed = listed.map(|it| it.partition).collect();
        (request.session_id, request.session_epoch, listed)
    }

    #[test]
    fn incremental_requests_list_only_partitions_whose_offset_changed() {
        let mut session = FetchSession::default();
        assert_eq!(send(&mut session, [5, 5, 5]), (0, 0, vec![0, 1, 2]));
        session.advance(ErrorCode::NONE, 7).unwrap();
        assert_eq!(send(&mut session, [5, 6, 5]), (7, 1, vec![1]));
        session.advance(ErrorCode::NONE, 7).unwrap();
        assert_eq!(send(&mut session, [5, 6, 5]), (7, 2, vec![]));
    }

    #[test]
    fn a_declined_or_evicted_session_is_followed_by_a_full_request() {
        for error in [ErrorCode::NONE, ErrorCode::FETCH_SESSION_ID_NOT_FOUND] {
            let mut session = FetchSession::default();
            send(&mut session, [5, 5, 5]);
            session.advance(ErrorCode::NONE, 7).unwrap();
            session.advance(error, 0).unwrap();
            assert_eq!(send(&mut session, [5, 6, 5]), (0, 0, vec![0, 1, 2]));
        }
    }

    #[test]
    fn other_errors_are_returned() {
        let error = ErrorCode::INVALID_FETCH_SESSION_EPOCH;
        assert_eq!(FetchSession::default().advance(error, 0), Err(error));
    }
}
