//! The page that lists all groups with their lag.

use std::collections::BTreeSet;

use maud::html;
use ottla_client::Client;
use ottla_state::groups::share::SHARE;

use crate::lag::ClusterQuery;
use crate::page_request::{PageRequest, PageResult, page};
use crate::show;
use crate::show::{count, count_if_known, group_link, queue_link, table, topic_link};

const TOPICS_NAMED_MAX: usize = 3;

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut survey, is_found) = (ClusterQuery::new(client), visit.name_filter());
    let mut all = survey.groups().await;
    all.retain(|(_, group)| is_found(&group.group_id));
    let (groups, pager) = visit.paginate(&all);
    let offsets = survey.offsets(groups, &|_| true).await;
    let topics = offsets
        .values()
        .flat_map(|offsets| offsets.keys())
        .map(|(topic, _)| topic.as_str());
    let bounds = survey.bounds_by_name(topics.collect()).await?;

    let rows = html! {
        @for (coordinator, group) in groups {
            @let offsets = offsets.get(group.group_id.as_str());
            @let topics: BTreeSet<&str> = offsets.into_iter().flatten().map(|((topic, _), _)| topic.as_str()).collect();
            tr {
                td { @if group.group_type == SHARE { (queue_link(&group.group_id)) } @else { (group_link(&group.group_id)) } }
                td.n { @if let Some(offsets) = offsets { (count_if_known(bounds.lag(offsets))) } }
                td { (group.group_state.as_str()) }
                td { (group.group_type.as_str()) }
                td.n { (coordinator) }
                td {
                    @for topic in topics.iter().take(TOPICS_NAMED_MAX) { div { (topic_link(topic)) } }
                    @if topics.len() > TOPICS_NAMED_MAX { div.quiet { "and " (count(topics.len() - TOPICS_NAMED_MAX)) " more" } }
                }
            }
        }
    };
    let columns = [
        "Group",
        "#Lag",
        "State",
        "Protocol",
        "#Coordinator",
        "Topics",
    ];
    let body = html! {
        (visit.search_form("Name contains", &html! {}))
        div #groups data-live {
            (show::gaps(&survey.gaps))
            (table("Groups", &columns, &rows, "No groups found. A consumer with a group.id creates one."))
            (pager)
        }
    };
    page("Groups", body)
}
