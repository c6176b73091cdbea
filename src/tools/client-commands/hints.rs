//! Explains likely mistakes in the arguments of any command: misspelt topics, groups and configs,
//! and times without a zone. Arguments are recognized by their ids, so commands need no code for it.

use clap::{ArgMatches, Command, FromArgMatches};
use ottla_admin_client::cluster_status::topic_names;
use ottla_admin_client::configs::{suggest_group_config, suggest_topic_config};
use ottla_admin_client::groups::available_groups;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_client::Client;
use ottla_config::lenient;
use ottla_notation::suggest::closest;
use ottla_notation::times::lacks_zone;
use ottla_notation::value::shown;

/// What the user typed.
pub struct Hints {
    /// The names of the command and its subcommands.
    path: Vec<String>,
    topics: Vec<String>,
    groups: Vec<String>,
    configs: Vec<String>,
    times: Vec<String>,
    connect: Option<Connect>,
}

impl Hints {
    /// Collects the names and values that were typed.
    pub fn of(mut command: &Command, mut matches: &ArgMatches) -> Self {
        let mut path = Vec::new();
        while let Some((name, inner_matches)) = matches.subcommand()
            && let Some(inner) = command.find_subcommand(name)
        {
            path.push(name.to_owned());
            (command, matches) = (inner, inner_matches);
        }
        // Returns the values of the arguments, each up to the first of `ends`.
        let values = |ids: &[&str], ends: &[char]| -> Vec<String> {
            let present = command.get_arguments().map(|it| it.get_id().as_str());
            present
                .filter(|id| ids.contains(id))
                .flat_map(|id| matches.get_raw(id).into_iter().flatten())
                .filter_map(|value| value.to_str()?.split(ends).next())
                .map(|value| lenient::unquoted(value).to_owned())
                .collect()
        };
        let connects = command.get_groups().any(|it| it.get_id() == "Connect");
        Self {
            path,
            topics: values(&["topic", "topics"], &[':']),
            groups: values(&["group", "groups"], &[]),
            configs: values(&["config", "set", "unset", "append", "subtract"], &['=']),
            times: values(&["offset", "to", "before", "until"], &[]),
            connect: connects
                .then(|| Connect::from_arg_matches(matches).ok())
                .flatten(),
        }
    }

    fn is_under(&self, names: &[&str]) -> bool {
        self.path.iter().any(|name| names.contains(&name.as_str()))
    }

    /// Prints the hints that apply before the command runs.
    pub fn before(&self) {
        for time in &self.times {
            if lacks_zone(time.trim_start_matches('@')) {
                notice!(
                    "ottla: reading {} as UTC; for another time zone, append an offset like +01:00",
                    shown(time)
                );
            }
        }
    }

    /// Prints the hints that may explain why the command failed.
    pub fn after(&self, exit: Exit) {
        if exit == Exit::Failed {
            self.suggest_configs();
        }
        // A command for several topics or groups exits with `Failed` if one of them is missing.
        // `delete` makes its own suggestions, because afterward all of its names are missing.
        let has_several = self.topics.len() > 1 || self.groups.len() > 1;
        let is_partial =
            exit == Exit::Failed && has_several && self.is_under(&["alter", "describe"]);
        let has_names = !self.topics.is_empty() || !self.groups.is_empty();
        if (is_partial || (exit == Exit::NotFound && has_names))
            && let Some(connect) = self.connect.as_ref().filter(|it| it.login.is_repeatable())
            && let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
        {
            // The command has already reported its error, so a failed lookup is not worth another.
            let _ = runtime.block_on(Box::pin(self.suggest_names(connect)));
        }
    }

    fn suggest_configs(&self) {
        let suggest = match self.path.first().map(String::as_str) {
            Some("topic" | "bench") => suggest_topic_config,
            Some("queue") => suggest_group_config,
            _ => return,
        };
        for name in &self.configs {
            if let Some(similar) = suggest(name) {
                notice!(
                    "ottla: config {} is unknown; did you mean `{similar}`?",
                    shown(name)
                );
            }
        }
    }

    async fn suggest_names(&self, connect: &Connect) -> Result<(), Failure> {
        let mut client = connect.client().await?;
        // Some commands create their group, so a missing topic is the better explanation.
        if !suggest_topics(&mut client, &self.topics).await && self.is_under(&["group", "queue"]) {
            suggest_groups(&mut client, &self.groups).await;
        }
        Ok(())
    }
}

/// Prints a similar topic for each one that does not exist. Returns whether there is such a one.
pub(crate) async fn suggest_topics(client: &mut Client, typed: &[String]) -> bool {
    if typed.is_empty() {
        return false;
    }
    let known = topic_names(client).await.unwrap_or_default();
    let known: Vec<&str> = known.iter().map(|name| &**name).collect();
    suggest("topic", typed, &known)
}

/// Prints a similar group for each one that does not exist.
pub(crate) async fn suggest_groups(client: &mut Client, typed: &[String]) {
    if !typed.is_empty() {
        let known = available_groups(client).await.unwrap_or_default();
        let known: Vec<&str> = known.iter().map(|group| &*group.group_id).collect();
        suggest("group", typed, &known);
    }
}

/// Prints a similar known name for each unknown name. Returns whether any name is unknown.
fn suggest(kind: &str, typed: &[String], known: &[&str]) -> bool {
    let unknown: Vec<&String> = typed
        .iter()
        .filter(|it| !known.contains(&it.as_str()))
        .collect();
    for name in &unknown {
        if let Some(similar) = closest(name, known.iter().copied()) {
            notice!(
                "ottla: instead of {kind} {}, did you mean `{}`?",
                shown(name),
                shown(similar)
            );
        }
    }
    !unknown.is_empty()
}
