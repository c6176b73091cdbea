//! What the link commands share.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ottla_admin_client::links::{
    self, Action, LinkRequest, LinkStatus, MirrorState, Outcome, Patterns,
};
use ottla_cli_common::connect::{Connect, Failure, Format, endpoints_of};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::login::Login;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::{Client, RemoteCluster};
use ottla_config::lenient;
use ottla_notation::value;
use ottla_notation::value::shown;
use serde_json::json;
use tokio::time::{Instant, sleep};

const STATUS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// The link's name.
    #[arg(value_parser = value::name)]
    pub(super) link: String,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    pub(super) format: Format,
    #[command(flatten)]
    pub(super) connect: Connect,
}

/// Parses a regular expression. As in Kafka's tools, a comma separates alternatives.
pub(super) fn pattern(text: &str) -> Result<String, String> {
    let text = lenient::unquoted(text);
    let text = match text.contains(['{', '[']) {
        true => text.to_owned(),
        false => Vec::from_iter(text.split(',').map(str::trim)).join("|"),
    };
    Patterns::new(std::slice::from_ref(&text)).map(|_| text)
}

/// Returns the patterns of `--all` or `--topics`. Plain alternatives are split, so that each must match.
pub(super) fn selection(all: bool, topics: &[String]) -> Vec<String> {
    let parts = topics
        .iter()
        .flat_map(|it| match it.contains(['(', '[', '\\']) {
            true => vec![it.as_str()],
            false => it.split('|').collect(),
        });
    parts
        .chain(all.then_some(".*"))
        .map(str::to_owned)
        .collect()
}

/// Returns whether all mirrors accept writes, and with `schemas` also the registry.
pub(super) fn is_promoted(link: &LinkStatus, schemas: bool) -> bool {
    link.mirrors
        .iter()
        .all(|it| it.progress.state == MirrorState::Promoted)
        && !(schemas && link.settings.sync_schemas == Some(true))
}

pub(super) fn warn(warnings: &[String]) {
    warnings
        .iter()
        .for_each(|it| notice!("ottla: warning: {}", shown(it)));
}

impl Target {
    pub(super) async fn change(
        &self,
        client: &mut Client,
        action: Action,
        dry_run: bool,
    ) -> Result<Outcome, Failure> {
        let link = self.link.clone();
        let request = LinkRequest {
            link,
            action,
            dry_run,
        };
        Ok(links::change(client, &request).await?)
    }

    pub(super) async fn status(&self, client: &mut Client) -> Result<LinkStatus, Failure> {
        let found = links::describe(client)
            .await?
            .into_iter()
            .find(|it| it.name == self.link);
        found.ok_or_else(|| Failure::NotFound(format!("link {} does not exist", shown(&self.link))))
    }

    /// Connects to a link's source with the operator's own profile.
    pub(super) async fn source(&self, cluster_id: &str, profile: &Path) -> Result<Client, Failure> {
        let profile = Login::for_other_cluster(Some(profile.to_owned())).profile();
        let (bootstrap, credentials) = profile
            .and_then(|it| endpoints_of(&it))
            .map_err(|why| Failure::Usage(format!("--source-profile: {why}")))?;
        let remote = RemoteCluster {
            network: std::sync::Arc::new(ottla_net::TokioNetwork),
            cluster_id: Some(cluster_id.to_owned()),
        };
        let client = Box::pin(Client::connect_remote(
            &bootstrap,
            remote,
            credentials,
            self.connect.timeout,
        ))
        .await;
        client.map_err(|error| match error.is_unreachable() {
            true => Failure::Unavailable(format!("the source is unreachable: {error}")),
            false => Failure::Rejected(format!("--source-profile: {error}")),
        })
    }

    /// Prints the outcome's blockers and fails, if it has any.
    pub(super) fn refuse_if_blocked(
        &self,
        verb: &str,
        outcome: &Outcome,
        dry_run: bool,
    ) -> Result<(), Failure> {
        let Some(first) = outcome.blockers.first() else {
            return Ok(());
        };
        drop(self.print(&format!("Not ready to {verb}:"), outcome, dry_run));
        Err(Failure::Rejected(format!(
            "cannot {verb}: {}",
            shown(first)
        )))
    }

    /// Waits until the status of `topics` is as wanted. `what` names the change that continues.
    pub(super) async fn follow(
        &self,
        client: &mut Client,
        (what, topics): (&str, &[String]),
        wait: Duration,
        is_done: impl Fn(&LinkStatus) -> bool,
    ) -> Result<LinkStatus, Failure> {
        let (topics, deadline) = (BTreeSet::from_iter(topics), Instant::now() + wait);
        loop {
            let cause = match self.status(client).await {
                Err(failure) if failure.exit() == Exit::Unreachable => failure.to_string(),
                Err(failure) => return Err(failure),
                Ok(mut link) => {
                    link.mirrors.retain(|it| topics.contains(&it.topic));
                    if link.mirrors.len() == topics.len() && is_done(&link) {
                        return Ok(link);
                    }
                    let own = ["cut-over", "promotion"]
                        .iter()
                        .find_map(|it| link.syncs.get(*it)?.problem.clone());
                    own.or_else(|| link.problems().into_iter().next())
                        .unwrap_or_else(|| "it is slow".to_owned())
                }
            };
            if Instant::now() >= deadline {
                return Err(Failure::Unavailable(format!(
                    "the {what} is not complete, and continues ({}). Repeat this command to follow it",
                    shown(&cause)
                )));
            }
            sleep(STATUS_INTERVAL).await;
        }
    }

    /// Prints a heading and the outcome's topics.
    pub(super) fn print(
        &self,
        heading: &str,
        outcome: &Outcome,
        dry_run: bool,
    ) -> Result<(), Failure> {
        let Outcome {
            topics,
            blockers,
            warnings,
            ..
        } = outcome;
        warn(warnings);
        if self.format == Format::Json {
            return print_json(
                &json!({"link": self.link, "dry_run": dry_run, "topics": topics, "blockers": blockers, "warnings": warnings}),
            );
        }
        let lines = if blockers.is_empty() {
            topics
        } else {
            blockers
        };
        print_text(&lines.iter().fold(format!("{heading}\n"), |text, it| {
            text + "  " + &shown(it) + "\n"
        }))
    }
}
