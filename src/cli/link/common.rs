//! What the link commands share.

use std::path::Path;

use ottla_admin::links::{self, Action, LinkRequest, LinkStatus, Outcome, Patterns};
use ottla_client::{Client, RemoteCluster};
use ottla_command::connect::{Connect, Failure, Format, endpoints_of};
use ottla_command::login::Login;
use ottla_command::notice;
use ottla_command::output::{print_json, print_text};
use ottla_command::value::{self, shown};
use ottla_config::lenient;
use serde_json::json;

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
        links::change(
            client,
            &LinkRequest {
                link: self.link.clone(),
                action,
                dry_run,
            },
        )
        .await
    }

    pub(super) async fn status(&self, client: &mut Client) -> Result<LinkStatus, Failure> {
        let found = links::describe(client)
            .await?
            .into_iter()
            .find(|it| it.name == self.link);
        found.ok_or_else(|| Failure::NotFound(format!("link {} does not exist", shown(&self.link))))
    }

    /// Connects to a link's source with the operator's own profile.
    pub(super) async fn source(
        &self,
        link: &LinkStatus,
        profile: &Path,
    ) -> Result<Client, Failure> {
        let profile = Login::for_other_cluster(Some(profile.to_owned())).profile();
        let (bootstrap, credentials) = profile
            .and_then(|it| endpoints_of(&it))
            .map_err(|why| Failure::Usage(format!("--source-profile: {why}")))?;
        let remote = RemoteCluster {
            network: std::sync::Arc::new(ottla_net::TokioNetwork),
            cluster_id: Some(link.source_cluster.clone()),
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
