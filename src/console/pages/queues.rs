//! The pages that list the share groups and show one of them.

use maud::{Markup, html};
use ottla_admin::queues::{Queue, Totals, describe_queue, group_configs, problem};
use ottla_admin::redrive::redrive as redrive_letters;
use ottla_client::Client;
use ottla_command::connect::Failure;
use ottla_state::group_config::DEAD_LETTER_TOPIC;
use ottla_state::groups::share::SHARE;
use tokio::time::{Duration, Instant};

use super::group::check_creates_nothing;
use crate::lag::ClusterQuery;
use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show;
use crate::show::{count, count_if_known, counted, queue_link, span, table, topic_link};
use ottla_web::guard::Access;

/// How long one redrive from the console sends letters.
const REDRIVE_TIME: Duration = Duration::from_secs(10);

fn figures(totals: Totals) -> Markup {
    html! {
        @for figure in [totals.waiting, totals.in_flight, totals.delayed, totals.dead_letters] { td.n { (count(figure)) } }
        td.n { (totals.oldest_age_ms.map(span).unwrap_or_default()) }
    }
}

const FIGURES: [&str; 5] = [
    "#Waiting",
    "#In flight",
    "#Delayed",
    "#Dead letters",
    "#Oldest",
];

fn problems(queue: &Queue) -> impl Iterator<Item = String> {
    queue.partitions.iter().filter_map(|it| {
        Some(format!(
            "Queue {}, {} partition {}: {}.",
            queue.group,
            it.topic,
            it.partition_index,
            problem(it)?
        ))
    })
}

pub(crate) async fn list(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut query, is_found) = (ClusterQuery::new(client), visit.name_filter());
    let mut all = query.groups().await;
    all.retain(|(_, group)| group.group_type == SHARE && is_found(&group.group_id));
    let (groups, pager) = visit.paginate(&all);

    let (mut queues, mut warnings) = (Vec::new(), std::mem::take(&mut query.gaps));
    for (_, group) in groups {
        match describe_queue(client, &group.group_id).await {
            Ok(queue) => {
                warnings.extend(problems(&queue).take(1));
                queues.push(queue);
            }
            Err(Failure::NoGroup(_)) => {}
            Err(failure) => warnings.push(failure.to_string()),
        }
    }

    let rows = html! {
        @for queue in &queues {
            tr { td { (queue_link(&queue.group)) } td.n { (count(queue.members)) } (figures(Totals::of(&queue.partitions))) }
        }
    };
    let columns = [&["Queue", "#Members"][..], &FIGURES].concat();
    let body = html! {
        (visit.search_form("Name contains", &html! {}))
        div #queues data-live {
            (show::gaps(&warnings))
            (table("Queues", &columns, &rows, "No queues found. A share consumer creates one."))
            (pager)
        }
    };
    page("Queues", body)
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.field("group");
    check_creates_nothing(client, name).await?;
    let queue = describe_queue(client, name).await?;
    // The page is useful without the permission to describe configs.
    let configs = group_configs(client, name).await.unwrap_or_default();
    let dead_letter_topic = configs
        .get(DEAD_LETTER_TOPIC)
        .map(|it| &it.0)
        .filter(|it| !it.is_empty());

    let (shown, pager) = visit.paginate(&queue.partitions);
    let known = |offset: i64| count_if_known((offset >= 0).then_some(offset));
    let rows = html! {
        @for it in shown {
            tr {
                td { (topic_link(&it.topic)) } td.n { (it.partition_index) } (figures(Totals::of([it])))
                td.n { (count(it.lost)) } td.n { (known(it.start_offset)) } td.n { (known(it.end_offset)) }
            }
        }
    };
    let columns = [
        &["Topic", "#Partition"][..],
        &FIGURES,
        &["#Lost", "#Start", "#End"],
    ]
    .concat();
    let settings = html! {
        @for (name, (value, _)) in configs.iter().filter(|(_, it)| it.1) { tr { td { (name) } td { bdi { (value) } } } }
    };
    let body = html! {
        div #queue data-live {
            (show::gaps(&problems(&queue).take(10).collect::<Vec<_>>()))
            p { (queue.state) ", with " (counted(queue.members, "member")) "." }
            (table("Totals", &FIGURES, &html! { tr { (figures(Totals::of(&queue.partitions))) } }, ""))
            h2 { "Partitions" }
            (table("Partitions", &columns, &rows, "The queue reads no topic."))
            (pager)
        }
        @if let Some(topic) = dead_letter_topic {
            h2 { "Dead letters" }
            p { "Dead letters go to " (topic_link(topic)) "." @if visit.access == Access::Full { " Redrive sends the new ones back to their partitions, where plain consumers see them again." } }
            (visit.form("/queue/redrive", &[("group", name)], &html! { button { "Redrive" } }))
        }
        @if !configs.is_empty() {
            h2 { "Configs" }
            (table("Configs", &["Name", "Value"], &settings, "All configs have their default values."))
        }
    };
    page(format!("Queue {name}"), body)
}

pub(crate) async fn redrive(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.field("group");
    let outcome = redrive_letters(client, name, Some(Instant::now() + REDRIVE_TIME)).await?;
    let mut notice = format!("Sent back {}.", counted(outcome.sent, "dead letter"));
    if outcome.skipped > 0 {
        notice += &format!(
            " Skipped {} without contents or from other topics.",
            count(outcome.skipped)
        );
    }
    if outcome.has_more {
        notice += " More remain: redrive again.";
    }
    done(notice, link("/queue", &[("group", name)]))
}
