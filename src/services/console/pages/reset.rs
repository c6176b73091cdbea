//! The page for resetting a group's offsets. It shows a preview first, and then commits exactly the
//! previewed offsets.

use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::group_offsets::{
    Partition, active_members, commit, committed, non_empty_group,
};
use ottla_admin_client::impact;
use ottla_admin_client::offset_reset::{Target, target_offsets};
use ottla_client::Client;
use ottla_config::lenient;
use ottla_notation::value;

use super::group::check_creates_nothing;
use crate::confirmation::{Confirmation, PlanResult};
use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show;
use crate::show::{count, counted, group_link, input, table, topic_link};

type Offsets = BTreeMap<Partition, i64>;

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.field("group");
    let preview = match visit.has("to") {
        false => html! {},
        true => preview(visit, client, name)
            .await
            .unwrap_or_else(|failure| html! { p.problem role="alert" { (failure) } }),
    };
    let field = |label, name, hint| input(label, name, visit.field(name), hint);
    let body = html! {
        p.intro { "Resets the committed offsets of group " (group_link(name)) ". Nothing changes until you confirm the preview." }
        form.card action="/group/reset" {
            input type="hidden" name="group" value=(name);
            (field("To offset or time (UTC)", "to", "start, end, 2026-01-31 14:00"))
            (field("Or shift by this many records", "shift", "-10"))
            (field("Only these topics", "topics", "all consumed topics"))
            button { "Preview" }
        }
        (preview)
    };
    page("Reset offsets", body)
}

async fn preview(
    visit: &PageRequest,
    client: &mut Client,
    group: &str,
) -> Result<Markup, AdminError> {
    let topics: Vec<String> = visit.read("topics", |text| {
        lenient::list(text).into_iter().map(value::topic).collect()
    })?;
    let to = visit.read("to", |text| {
        Some(text)
            .filter(|text| !text.is_empty())
            .map(show::position)
            .transpose()
    })?;
    let target = match (to, visit.number("shift")?) {
        (Some(position), None) => Target::To(position),
        (None, Some(records)) => Target::Shift(records),
        _ => {
            return Err(AdminError::Usage(
                "Specify either a position or a number of records to shift by.".to_owned(),
            ));
        }
    };

    check_creates_nothing(client, group).await?;
    let before = committed(client, group).await?;
    let after = target_offsets(client, &topics, target, &before).await?;
    if after.is_empty() {
        return Err(AdminError::Usage(
            "The group has no matching offsets: specify the topics and a position.".to_owned(),
        ));
    }

    let in_the_way = active_members(client, group).await?;
    let confirmation = confirmation(client, group, Some(target), &before, &after).await;
    Ok(html! {
        h2 { "Preview" }
        @if let Some(members) = in_the_way { p.warning { "Stop " (members) " first: while a group has members, only its members can commit offsets." } }
        (confirmation.render(visit, &[("group", group), ("offsets", &encode_offsets(&after))]))
    })
}

async fn confirmation(
    client: &mut Client,
    group: &str,
    target: Option<Target>,
    before: &Offsets,
    after: &Offsets,
) -> Confirmation {
    let rows = html! {
        @for (key @ (topic, partition), after) in after {
            tr {
                td { (topic_link(topic)) } td.num { (partition) }
                td.num { (before.get(key).map_or_else(|| "none".to_owned(), count)) } td.num { (count(after)) }
                td { @match before.get(key).map(|before| after.saturating_sub(*before)) {
                    None => {}
                    Some(0) => "unchanged",
                    Some(back @ ..0) => { "reads " (count(-back)) " again" }
                    Some(on) => { "skips " (count(on)) }
                } }
            }
        }
    };
    let columns = ["Topic", "#Partition", "#Before", "#After", "Effect"];
    let impact = impact::of_seek(client, group, target, before, after).await;
    Confirmation::new(
        "Set these offsets",
        link("/group", &[("group", group)]),
        impact,
    )
    .with_details(table("Preview", &columns, &rows, ""))
}

/// Encodes offsets as space-separated `topic:partition:offset` entries. Topic names cannot contain
/// colons or spaces.
fn encode_offsets(offsets: &Offsets) -> String {
    offsets
        .iter()
        .map(|((topic, partition), offset)| format!("{topic}:{partition}:{offset} "))
        .collect()
}

fn parse_offsets(text: &str) -> Result<Offsets, String> {
    let one = |word: &str| {
        let ((topic, partition), offset) = word
            .rsplit_once(':')
            .and_then(|(it, offset)| Some((it.split_once(':')?, offset)))?;
        Some((
            (topic.to_owned(), partition.parse().ok()?),
            offset.parse().ok().filter(|offset| *offset >= 0)?,
        ))
    };
    let all: Option<Offsets> = text.split_whitespace().map(one).collect();
    all.filter(|all| !all.is_empty())
        .ok_or_else(|| "expected the offsets from a preview".to_owned())
}

pub(crate) async fn apply<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let (group, offsets) = (visit.field("group"), visit.read("offsets", parse_offsets)?);
    if let Some(members) = active_members(client, group).await? {
        return Err(non_empty_group(group, &members).into());
    }
    let before = committed(client, group).await?;
    let confirmation = confirmation(client, group, None, &before, &offsets).await;

    Ok(confirmation.plan(async move {
        commit(client, group, &offsets).await?;
        done(
            format!(
                "The group's offsets were reset in {}.",
                counted(offsets.len(), "partition")
            ),
            link("/group", &[("group", group)]),
        )
    }))
}
