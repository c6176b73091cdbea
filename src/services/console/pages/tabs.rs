//! The frame that the pages of a topic share: its buttons, its activity and its tabs.

use std::time::Duration;

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_client::{Client, ClientError};
use ottla_http_server::guard::Access;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;

use super::topic_activity;
use crate::dialog::dialog;
use crate::lag::name_of;
use crate::page_request::{PageRequest, PageResult, link, page_with_actions};
use crate::show::{counted, input};

/// How long a page waits for the topic's size and rates. The script fetches them again later.
const ACTIVITY_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tab {
    Messages,
    Partitions,
    Consumers,
    Configs,
    Subjects,
    /// This page is opened by a button and has no tab.
    Produce,
}

const TABS: [(Tab, &str, &str); 5] = [
    (Tab::Messages, "/messages", "Messages"),
    (Tab::Partitions, "/topic/partitions", "Partitions"),
    (Tab::Consumers, "/topic/consumers", "Consumers"),
    (Tab::Configs, "/topic/configs", "Configs"),
    (Tab::Subjects, "/topic/subjects", "Subjects"),
];

/// Returns a page that has `body` below the topic's buttons, activity and tabs.
pub(super) async fn topic_page(
    visit: &PageRequest,
    client: &mut Client,
    topic: &MetadataResponseTopic,
    tab: Tab,
    body: &Markup,
) -> PageResult {
    let activity = topic_activity::render(client, topic, ACTIVITY_TIMEOUT).await;
    frame(visit, topic, tab, &activity, body)
}

/// Returns a page about a single record or form, which needs the space that the activity takes.
pub(super) fn topic_page_without_activity(
    visit: &PageRequest,
    topic: &MetadataResponseTopic,
    tab: Tab,
    body: &Markup,
) -> PageResult {
    frame(visit, topic, tab, &html! {}, body)
}

fn frame(
    visit: &PageRequest,
    topic: &MetadataResponseTopic,
    current: Tab,
    activity: &Markup,
    body: &Markup,
) -> PageResult {
    let name = name_of(topic);
    let whole = html! {
        (activity)
        nav.topic-tabs aria-label="This topic" {
            @for (tab, path, label) in TABS {
                a href=(link(path, &[("topic", name)])) aria-current=[(tab == current).then_some("page")] { (label) }
            }
        }
        (body)
    };
    let actions = match visit.access {
        Access::Full => buttons(visit, topic, current),
        _ => html! {},
    };
    page_with_actions(format!("Topic {name}"), actions, whole)
}

fn buttons(visit: &PageRequest, topic: &MetadataResponseTopic, current: Tab) -> Markup {
    let (name, partitions) = (name_of(topic), topic.partitions.len());
    let hidden = [("topic", name)];
    let add = html! {
        p { "The topic has " (counted(partitions, "partition")) "." }
        (input("Total partitions", "partitions", "", &(partitions + 1).to_string()))
        button.primary { "Add" }
    };
    html! {
        @if current != Tab::Produce { a.button.primary href=(link("/produce", &hidden)) { "Produce" } }
        (dialog("Add partitions", "", visit.form("/topic/partitions", &hidden, &add)))
        (visit.form("/topic/delete", &hidden, &html! { button.danger { "Delete topic" } }))
    }
}

/// Returns the name and metadata of the topic in the request, even if some of its partitions are
/// leaderless.
pub(super) async fn requested_topic(
    visit: &PageRequest,
    client: &mut Client,
) -> Result<(String, MetadataResponseTopic), AdminError> {
    let name = visit.read("topic", value::topic)?;
    let found = client.metadata(Some(&[&name]), false).await?.topics.pop();
    let found = found.filter(|topic| topic.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let mut topic =
        found.ok_or_else(|| AdminError::NotFound(format!("Topic {name} does not exist.")))?;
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
