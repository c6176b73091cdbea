//! The pages that list the share groups and show one of them.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::configs::humanize;
use ottla_admin_client::queues::accounting::Accounting;
use ottla_admin_client::queues::risks::{Risks, find_risks};
use ottla_admin_client::queues::survey::retention_warning;
use ottla_admin_client::queues::{
    Queue, Totals, describe_queue, group_configs, problem, topics_of,
};
use ottla_admin_client::redrive::{Limits, Plan};
use ottla_client::Client;
use ottla_protocol::messages::admin::QueuePartition;
use ottla_state::group_config::DEAD_LETTER_TOPIC;
use ottla_state::groups::share::SHARE;
use tokio::time::{Duration, Instant};

use super::group::check_creates_nothing;
use super::queue_create::create_dialog;
use crate::confirmation::{Confirmation, PlanResult};
use crate::lag::ClusterQuery;
use crate::page_request::{PageRequest, PageResult, done, link, page_with_actions};
use crate::show;
use crate::show::{
    count, count_if_known, counted, group_state, queue_link, rounded, span, stat, topic_link,
};
use crate::table::{Column, Table};

/// How long one redrive from the console sends letters.
const REDRIVE_TIME: Duration = Duration::from_secs(10);
/// How long the list describes queues. Each takes its own requests.
const DESCRIBE_TIME: Duration = Duration::from_secs(3);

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

fn oldest(totals: Totals) -> String {
    totals.oldest_age_ms.map_or_else(|| "–".to_owned(), span)
}

/// A queue's row. Its figures are `None` until the queue has been described.
#[derive(Default)]
struct Row {
    name: String,
    members: Option<usize>,
    totals: Option<Totals>,
    discarded: Option<i64>,
    holds_retention: bool,
}

fn name_cell(row: &Row) -> Markup {
    html! {
        (queue_link(&row.name))
        @if row.holds_retention { small { span.badge.warn { "holds back retention" } } }
    }
}

#[rustfmt::skip]
fn columns<'a>() -> Vec<Column<'a, Row>> {
    vec![
        Column::text("name", "Queue", |it: &Row| &it.name).with_cell(name_cell),
        Column::number("members", "Members", |it: &Row| Some(it.members? as f64), rounded),
        Column::number("waiting", "Waiting", |it: &Row| Some(it.totals?.waiting as f64), rounded),
        Column::number("in-flight", "In flight", |it: &Row| Some(it.totals?.in_flight as f64), rounded),
        Column::number("delayed", "Delayed", |it: &Row| Some(it.totals?.delayed as f64), rounded),
        Column::number("dead-letters", "Dead letters", |it: &Row| Some(it.totals?.dead_letters as f64), rounded),
        Column::number("lag", "Lag", |it: &Row| Some(it.totals?.pending as f64), rounded),
        Column::number("discarded", "Discarded", |it: &Row| Some(it.discarded? as f64), rounded),
        Column::number("oldest", "Oldest", |it: &Row| Some(it.totals?.oldest_age_ms? as f64), rounded)
            .with_cell(|it| html! { (oldest(it.totals.unwrap_or_default())) }),
    ]
}

/// Fetches the figures of the queues in `rows`, and adds what went wrong to `warnings`.
async fn describe_all(client: &mut Client, rows: &mut [Row], warnings: &mut Vec<String>) {
    let until = Instant::now() + DESCRIBE_TIME;
    for row in rows {
        if Instant::now() > until {
            warnings.push("describing all queues takes too long".to_owned());
            break;
        }
        match describe_queue(client, &row.name).await {
            Ok(queue) => {
                warnings.extend(problems(&queue).take(1));
                row.members = Some(queue.members);
                row.totals = Some(Totals::of(&queue.partitions));
                row.discarded = Some(Accounting::of(&queue.partitions).discarded());
                row.holds_retention = queue.partitions.iter().any(|it| it.holds_retention);
            }
            // The queue was deleted meanwhile.
            Err(AdminError::NoGroup(_)) => {}
            Err(failure) => warnings.push(failure.to_string()),
        }
    }
}

pub(crate) async fn list(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut query, is_found) = (ClusterQuery::new(client), visit.name_filter());
    let groups = query.groups().await.into_iter();
    let mut all: Vec<Row> = groups
        .filter(|(_, group)| group.group_type == SHARE && is_found(&group.group_id))
        .map(|(_, group)| Row {
            name: group.group_id.to_string(),
            ..Row::default()
        })
        .collect();

    let (table, mut warnings) = (Table::sortable("Queues", visit, columns()), query.gaps);
    let (range, pager) = visit.page_range(all.len());
    if table.sorted_by() == "name" {
        table.sort(&mut all);
        describe_all(client, &mut all[range.clone()], &mut warnings).await;
    } else {
        describe_all(client, &mut all, &mut warnings).await;
        table.sort(&mut all);
    }

    let body = html! {
        (visit.search_form("Name contains", &html! {}))
        div #queues data-live {
            (show::gaps(&warnings))
            (table.render(&all[range], "No queues found. Create one here, or start a share consumer."))
            (pager)
        }
    };
    page_with_actions("Queues", create_dialog(visit), body)
}

fn partition_columns<'a>() -> Vec<Column<'a, QueuePartition>> {
    fn offset(offset: i64) -> String {
        count_if_known((offset >= 0).then_some(offset))
    }
    let figure = |heading, of: fn(&QueuePartition) -> String| {
        Column::plain(heading, move |it: &QueuePartition| html! { (of(it)) }).with_class("num")
    };
    vec![
        Column::plain("Topic", |it: &QueuePartition| topic_link(&it.topic)),
        figure("Partition", |it| it.partition_index.to_string()),
        figure("Waiting", |it| count(Totals::of([it]).waiting)),
        figure("In flight", |it| count(it.in_flight)),
        figure("Delayed", |it| count(it.delayed)),
        figure("Blocked", |it| count(it.blocked)),
        figure("Dead letters", |it| count(it.dead_letters)),
        figure("Oldest", |it| oldest(Totals::of([it]))),
        figure("Lost", |it| count(it.lost)),
        figure("Start", |it| offset(it.start_offset)),
        figure("End", |it| offset(it.end_offset)),
    ]
}

fn advice(queue: &Queue, risks: &Risks) -> Markup {
    html! {
        @if let Some(warning) = retention_warning(&queue.group, &queue.partitions) {
            p.warning { (show::with_code(&show::sentence(&warning))) }
        }
        @for risk in &risks.found { p.warning { (show::sentence(&risk.message)) " Run " (show::command(&risk.fix)) "." } }
        @if let Some(why) = &risks.unchecked { p.quiet { "Not all configs were checked: " (why) } }
        @for reason in queue.wait_reasons().iter().take(10) { p.quiet { "Waiting in " (show::with_code(reason)) "." } }
    }
}

fn outcomes(queue: &Queue, pending: i64) -> Markup {
    let accounting = Accounting::of(&queue.partitions);
    let rows = html! {
        @for (label, records) in accounting.rows(pending) { tr { td { (label) } td.num { (count(records)) } } }
    };
    show::table("Outcomes", &["Outcome", "#Records"], &rows, "")
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.field("group");
    check_creates_nothing(client, name).await?;
    let mut queue = describe_queue(client, name).await?;
    // The page is useful without the permission to describe configs.
    let configs = group_configs(client, name).await.unwrap_or_default();
    queue.explain_assignments(&configs);
    let risks = find_risks(client, name, &topics_of(&queue.partitions)).await;
    let dead_letter_topic = configs
        .get(DEAD_LETTER_TOPIC)
        .map(|it| &it.0)
        .filter(|it| !it.is_empty());

    let (shown, pager) = visit.paginate(&queue.partitions);
    let settings: Vec<(String, String)> = configs
        .iter()
        .filter(|(_, (_, is_set))| *is_set)
        .map(|(name, (value, _))| {
            (
                name.clone(),
                humanize(name, value).unwrap_or_else(|| value.clone()),
            )
        })
        .collect();
    let setting_columns = vec![
        Column::plain("Name", |it: &(String, String)| html! { code { (it.0) } }),
        Column::text("value", "Value", |it: &(String, String)| &it.1).with_class("whole"),
    ];
    let totals = Totals::of(&queue.partitions);
    let body = html! {
        @if let Some(topic) = dead_letter_topic { p.intro { "Dead letters go to " (topic_link(topic)) "." } }
        div #queue data-live {
            (show::gaps(&problems(&queue).take(10).collect::<Vec<_>>()))
            div.stats {
                (stat("Members", html! { (count(queue.members)) " " (group_state(&queue.state)) }))
                (stat("Waiting", count(totals.waiting)))
                (stat("In flight", count(totals.in_flight)))
                (stat("Delayed", count(totals.delayed)))
                (stat("Dead letters", count(totals.dead_letters)))
                (stat("Oldest", oldest(totals)))
            }
            (advice(&queue, &risks))
            h2 { "Outcomes" }
            (outcomes(&queue, totals.pending))
            h2 { "Partitions" }
            (Table::fixed("Partitions", partition_columns()).render(shown, "The queue reads no topic."))
            (pager)
        }
        @if !configs.is_empty() {
            h2 { "Configs" }
            (Table::fixed("Configs", setting_columns).render(&settings, "All configs have their default values."))
        }
    };
    let redrive = html! { button { "Redrive dead letters" } };
    let actions = html! {
        @if dead_letter_topic.is_some() { (visit.form("/queue/redrive", &[("group", name)], &redrive)) }
    };
    page_with_actions(format!("Queue {name}"), actions, body)
}

pub(crate) async fn redrive<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let name = visit.field("group");
    let plan = Plan::new(client, name, None).await?;
    let mut impact = plan.impact(client).await;
    impact
        .warnings
        .extend(plan.side_effects(client).await.warnings);
    let details = html! { p { "They return to their partitions, where plain consumers also see them again. Letters that arrive before you confirm are sent too." } };
    let next = link("/queue", &[("group", name)]);
    let confirmation = Confirmation::new("Redrive", next.clone(), impact).with_details(details);

    Ok(confirmation.plan(async move {
        let limits = Limits {
            deadline: Some(Instant::now() + REDRIVE_TIME),
            ..Limits::default()
        };
        let outcome = plan.run(client, &limits).await?;
        let mut notice = format!("Sent back {}.", counted(outcome.sent, "dead letter"));
        if outcome.skipped > 0 {
            notice += &format!(
                " Skipped {} without contents or from other topics.",
                count(outcome.skipped)
            );
        }
        for warning in &outcome.warnings {
            notice += &format!(" Warning: {warning}.");
        }
        if outcome.has_more {
            notice += " More remain: redrive again.";
        }
        done(notice, next)
    }))
}
