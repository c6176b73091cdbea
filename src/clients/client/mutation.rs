//! Repeats the topic changes that the controller mutation quota refuses (KIP-599).

use std::collections::BTreeSet;

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use ottla_protocol::value::Text;
use ottla_protocol::wire::Request;
use tokio::time::sleep;

use crate::{Client, ClientError, RETRY_PAUSE};

/// A request that counts toward the controller mutation quota, which refuses single topics.
pub trait Mutation: Request + Clone {
    /// Keeps only the topics that the quota refused in `response`, and returns whether any is left.
    fn retain_throttled(&mut self, response: &Self::Response) -> bool;

    /// Replaces the results that the quota refused with those of a later attempt.
    fn merge(response: &mut Self::Response, later: Self::Response);
}

/// Returns the keys of the results that the quota refused.
fn throttled<T, K: Ord>(results: &[T], key: impl Fn(&T) -> (K, ErrorCode)) -> BTreeSet<K> {
    let refused = results.iter().map(key);
    (refused
        .filter(|it| it.1 == ErrorCode::THROTTLING_QUOTA_EXCEEDED)
        .map(|it| it.0))
    .collect()
}

fn replace<T>(results: &mut Vec<T>, later: Vec<T>, code: impl Fn(&T) -> ErrorCode) {
    results.retain(|it| code(it) != ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    results.extend(later);
}

impl Mutation for CreateTopicsRequest {
    fn retain_throttled(&mut self, response: &Self::Response) -> bool {
        let names = throttled(&response.topics, |it| (it.name.clone(), it.error_code));
        self.topics.retain(|it| names.contains(&it.name));
        !self.topics.is_empty()
    }

    fn merge(response: &mut Self::Response, later: Self::Response) {
        replace(&mut response.topics, later.topics, |it| it.error_code);
    }
}

impl Mutation for CreatePartitionsRequest {
    fn retain_throttled(&mut self, response: &Self::Response) -> bool {
        let names = throttled(&response.results, |it| (it.name.clone(), it.error_code));
        self.topics.retain(|it| names.contains(&it.name));
        !self.topics.is_empty()
    }

    fn merge(response: &mut Self::Response, later: Self::Response) {
        replace(&mut response.results, later.results, |it| it.error_code);
    }
}

impl Mutation for DeleteTopicsRequest {
    fn retain_throttled(&mut self, response: &Self::Response) -> bool {
        let results = &response.responses;
        let names = throttled::<_, Option<Text>>(results, |it| (it.name.clone(), it.error_code));
        let ids = throttled::<_, TopicId>(results, |it| (it.topic_id, it.error_code));
        self.topic_names
            .retain(|it| names.contains(&Some(it.clone())));
        self.topics.retain(|it| match it.name {
            Some(_) => names.contains(&it.name),
            None => ids.contains(&it.topic_id),
        });
        !self.topics.is_empty() || !self.topic_names.is_empty()
    }

    fn merge(response: &mut Self::Response, later: Self::Response) {
        replace(&mut response.responses, later.responses, |it| it.error_code);
    }
}

impl Client {
    /// Like [`Client::call_controller`], but repeats the topics that the mutation quota refuses, at the
    /// quota's pace. The results may be in any order.
    ///
    /// # Errors
    /// Fails if no response arrives. The caller must check the error codes in the response.
    pub async fn call_within_quota<R: Mutation>(
        &mut self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let mut response = self.call_controller(request).await?;
        let mut left = request.clone();
        while left.retain_throttled(&response) {
            sleep(RETRY_PAUSE).await;
            R::merge(&mut response, self.call_controller(&left).await?);
        }
        Ok(response)
    }
}
