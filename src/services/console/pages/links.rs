//! The page for cluster links and their mirrors.

use std::cmp::Reverse;

use maud::{Markup, html};
use ottla_admin_client::links::{LinkStatus, MirrorState, MirrorStatus, Progress, describe};
use ottla_client::Client;

use crate::page_request::{PageRequest, PageResult, page};
use crate::show::{command, count, counted, table, topic_link, with_code};

const TITLE: &str = "Cluster links";
/// The maximum number of problems, and of warnings, that are listed for one link.
const LISTED_MAX: usize = 5;
/// The headings of [`progress_cells`].
const PROGRESS_COLUMNS: [&str; 6] = [
    "State",
    "#Partitions",
    "#Progress",
    "#Lag",
    "#Behind",
    "#Time left",
];

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let links = describe(client).await?;
    if links.is_empty() {
        return page(TITLE, empty_state());
    }

    let mirrors = worst_first(&links, visit.name_filter());
    let (shown, pager) = visit.paginate(&mirrors);
    let body = html! {
        p.intro { "Lag counts the offsets that are not mirrored yet. Behind is the time since a mirror was last caught up." }
        div #links data-live {
            @for link in &links { (notices(&link.name, "problem", &link.problems())) }
            (link_table(&links))
            @for link in &links { (notices(&link.name, "warning", &link.warnings())) }
        }
        h2 { "Mirrors" }
        (visit.search_form("Topic contains", &html! {}))
        div #mirrors data-live { (mirror_table(shown)) (pager) }
    };
    page(TITLE, body)
}

fn empty_state() -> Markup {
    html! {
        p.empty {
            "There are no cluster links. A link mirrors topics from another Kafka cluster, and keeps their offsets. "
            "To create one, put the source's client properties in " code { "NAME.properties" } " in "
            code { "links.profiles_dir" } " on every broker, and run " (command("ottla link create NAME --topics '.*'")) "."
        }
    }
}

/// Returns the selected mirrors with their link's name, those that need attention first.
///
/// The order ignores the lag, so that rows stay in place when the page refreshes.
fn worst_first(
    links: &[LinkStatus],
    is_selected: impl Fn(&str) -> bool,
) -> Vec<(&str, &MirrorStatus)> {
    let mut mirrors: Vec<(&str, &MirrorStatus)> = Vec::new();
    for link in links {
        let selected = link.mirrors.iter().filter(|it| is_selected(&it.topic));
        mirrors.extend(selected.map(|it| (link.name.as_str(), it)));
    }
    mirrors.sort_by_key(|(_, it)| Reverse((it.progress.problem.is_some(), it.progress.state)));
    mirrors
}

/// Renders a link's first problems or warnings. `kind` is both the noun and the CSS class.
fn notices(link: &str, kind: &str, messages: &[String]) -> Markup {
    html! {
        @for message in messages.iter().take(LISTED_MAX) {
            p class=(kind) { "Link " (link) ": " bdi { (with_code(message)) } }
        }
        @if messages.len() > LISTED_MAX {
            p.quiet {
                "To see all " (counted(messages.len(), kind)) ", run " (command(&format!("ottla link describe {link}"))) "."
            }
        }
    }
}

fn link_table(links: &[LinkStatus]) -> Markup {
    let rows = html! {
        @for link in links {
            @let progress = link.progress();
            tr {
                td {
                    (link.name)
                    @if link.is_paused && progress.state != MirrorState::Paused { " " span.badge.warn { "paused" } }
                }
                td { bdi { (link.source_cluster) } }
                (progress_cells(&progress))
            }
        }
    };
    let mut columns = vec!["Link", "Source cluster"];
    columns.extend(PROGRESS_COLUMNS);
    table("Links", &columns, &rows, "")
}

fn mirror_table(mirrors: &[(&str, &MirrorStatus)]) -> Markup {
    let rows = html! {
        @for (link, mirror) in mirrors {
            tr {
                td { (topic_link(&mirror.topic)) } td { (link) }
                (progress_cells(&mirror.progress))
                td { @if let Some(problem) = &mirror.progress.problem { bdi { (with_code(problem)) } } }
            }
        }
    };
    let mut columns = vec!["Topic", "Link"];
    columns.extend(PROGRESS_COLUMNS);
    columns.push("Problem");
    table("Mirrors", &columns, &rows, "No mirrors found.")
}

fn progress_cells(progress: &Progress) -> Markup {
    let class = match progress.state {
        _ if progress.problem.is_some() => "badge danger",
        MirrorState::Mirroring => "badge ok",
        MirrorState::Promoted => "badge",
        _ => "badge warn",
    };
    let [state, partitions, percent, lag, behind, left] = progress.row();
    html! {
        td { span class=(class) { (state) } }
        td.num { (count(partitions)) } td.num { (percent) } td.num { (count(lag)) }
        td.num { (behind) } td.num { (left) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mirror(topic: &str, state: MirrorState, problem: Option<&str>) -> MirrorStatus {
        MirrorStatus {
            topic: topic.to_owned(),
            progress: Progress {
                state,
                problem: problem.map(str::to_owned),
                ..Default::default()
            },
            ..Default::default()
        }
    }

    #[test]
    fn mirrors_with_problems_come_first_even_after_their_promotion() {
        let links = [LinkStatus {
            mirrors: vec![
                mirror("a", MirrorState::Promoted, None),
                mirror("b", MirrorState::Mirroring, None),
                mirror("c", MirrorState::Promoted, Some("late writes")),
                mirror("d", MirrorState::Diverged, Some("truncated")),
                mirror("e", MirrorState::Mirroring, None),
            ],
            ..Default::default()
        }];
        let mirrors = worst_first(&links, |topic| topic != "e");
        let topics = Vec::from_iter(mirrors.iter().map(|it| it.1.topic.as_str()));
        assert_eq!(topics, ["d", "c", "b", "a"]);
    }

    #[test]
    fn only_the_first_of_many_problems_are_listed_and_they_are_escaped() {
        let problems = vec!["<img>".to_owned(); 10_000];
        let text = notices("old", "problem", &problems).into_string();
        assert_eq!(text.matches("&lt;img&gt;").count(), LISTED_MAX);
        assert!(text.contains("all 10,000 problems, run <code>ottla link describe old</code>"));
    }

    #[test]
    fn a_mirror_that_catches_up_shows_its_progress_lag_and_time_left() {
        let progress = Progress {
            state: MirrorState::Mirroring,
            mirrored_offsets: 3_000,
            lag_offsets: 9_000,
            catch_up_rate: 100,
            ..Default::default()
        };
        let text = progress_cells(&progress).into_string();
        for cell in [">mirroring<", ">25%<", ">9,000<", ">1.5 minutes<"] {
            assert!(text.contains(cell), "{text}");
        }
    }
}
