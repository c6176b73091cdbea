//! The tabs and helpers shared by the pages of a topic.

use maud::{Markup, html};
use ottla_client::{Client, ClientError};
use ottla_command::connect::Failure;
use ottla_command::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;

use crate::page_request::{PageRequest, link};

const TABS: [(&str, &str); 5] = [
    ("/topic", "Summary"),
    ("/messages", "Messages"),
    ("/produce", "Produce"),
    ("/topic/subjects", "Subjects"),
    ("/topic/configs", "Configs"),
];

pub(super) fn tabs(visit: &PageRequest, topic: &str) -> Markup {
    let here = if visit.path == "/message" {
        "/messages"
    } else {
        &visit.path
    };
    html! {
        nav aria-label="This topic" {
            @for (path, name) in TABS {
                a href=(link(path, &[("topic", topic)])) aria-current=[(here == path).then_some("page")] { (name) }
            }
        }
    }
}

/// Returns the name and metadata of the topic in the request, even if some of its partitions are
/// leaderless.
pub(super) async fn requested_topic(
    visit: &PageRequest,
    client: &mut Client,
) -> Result<(String, MetadataResponseTopic), Failure> {
    let name = visit.read("topic", value::topic)?;
    let found = client.metadata(Some(&[&name]), false).await?.topics.pop();
    let found = found.filter(|topic| topic.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let mut topic =
        found.ok_or_else(|| Failure::NotFound(format!("Topic {name} does not exist.")))?;
    ClientError::check(&format!("topic {name}"), topic.error_code, None)?;
    topic
        .partitions
        .sort_by_key(|partition| partition.partition_index);
    Ok((name, topic))
}

/// Returns the client's timeout in milliseconds, for the `timeout_ms` field of requests.
pub(super) fn timeout_ms(client: &Client) -> i32 {
    i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX)
}
