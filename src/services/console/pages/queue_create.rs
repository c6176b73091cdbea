//! The form that creates a queue.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::configs::{config_change, parse_value};
use ottla_admin_client::impact;
use ottla_admin_client::queues::BACKOFF;
use ottla_admin_client::queues::create::{NewQueue, create_queue};
use ottla_client::Client;
use ottla_notation::value;
use ottla_state::group_config::DEAD_LETTER_TOPIC;
use ottla_state::topic_config::Values;

use crate::confirmation::{Confirmation, PlanResult};
use crate::dialog::dialog;
use crate::page_request::{PageRequest, done, link};
use crate::show::{checkbox, input, sentence};

pub(super) fn create_dialog(visit: &PageRequest) -> Markup {
    let controls = html! {
        p { "By default, retention of a new topic waits for the queue, and failed jobs are retried and then kept in the topic " code { "NAME.dead" } "." }
        (input("Name", "group", "", ""))
        (input("Topic", "topic", "", "the name of the queue"))
        div.field-row {
            (input("Partitions", "partitions", "", "default"))
            (input("Back-off", "backoff", "", "1s"))
        }
        (checkbox("Discard failed jobs", "no_dead_letter", false))
        (checkbox("Let retention delete unfinished jobs", "no_retention_hold", false))
        button.primary { "Create" }
    };
    dialog(
        "Create queue",
        "primary",
        visit.form("/queues/create", &[], &controls),
    )
}

fn requested_queue(visit: &PageRequest) -> Result<NewQueue, AdminError> {
    let group = visit.read("group", value::group)?;
    let topic = visit.read("topic", |it| {
        value::topic(if it.is_empty() { &group } else { it })
    })?;
    let mut configs = Values::new();
    if !visit.field("backoff").trim().is_empty() {
        let backoff = visit.read("backoff", |it| parse_value(BACKOFF, it))?;
        configs.insert(BACKOFF.to_owned(), backoff);
    }
    if visit.has("no_dead_letter") {
        configs.insert(DEAD_LETTER_TOPIC.to_owned(), String::new());
    }
    Ok(NewQueue {
        group,
        topic,
        partitions: visit.number("partitions")?,
        configs,
        holds_retention: !visit.has("no_retention_hold"),
    })
}

pub(crate) async fn create<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let new = requested_queue(visit)?;
    // The form also changes the configs of a queue that exists.
    let changes: Vec<_> = new
        .configs
        .iter()
        .map(|(name, value)| config_change(name, Some(value)))
        .collect();
    let impact = impact::of_group_config_change(client, &new.group, &changes).await;
    let confirmation = Confirmation::new("Change the queue", "/queues".to_owned(), impact);

    Ok(confirmation.plan(async move {
        let created = create_queue(client, &new).await?;
        let mut notices = vec![match created.existed {
            true => format!("Queue {} already reads topic {}.", new.group, new.topic),
            false => format!("Queue {} was created.", new.group),
        }];
        notices.extend(created.warnings.iter().map(|it| sentence(it)));
        done(notices.join(" "), link("/queue", &[("group", &new.group)]))
    }))
}
