//! `ottla dev kill`, `stop`, `start` and `restart`: act on one broker of a running `ottla dev`.

use std::time::Duration;

use ottla_cli_common::connect::{self, Failure};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::print_text;
use ottla_notation::value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::control::{Action, FoundClusters, find_clusters};
use super::plan::BROKERS_MAX;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const EXIT_CODES: &str = "Exit codes: 0 success, 1 no such broker or it failed to start, 2 invalid \
                          arguments or several clusters, 3 no cluster is running or responded.";

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Kill a broker of the running development cluster with SIGKILL, as in a crash.
    #[command(after_help = format!("Examples:\n  ottla dev kill 2\n\n{EXIT_CODES}"))]
    Kill(Target),
    /// Shut down a broker of the running development cluster gracefully.
    #[command(after_help = format!("Examples:\n  ottla dev stop 2\n\n{EXIT_CODES}"))]
    Stop(Target),
    /// Start a stopped broker of the running development cluster, and wait until it is ready.
    #[command(after_help = format!("Examples:\n  ottla dev start 2\n\n{EXIT_CODES}"))]
    Start(Target),
    /// Restart a running or stopped broker of the development cluster, and wait until it is ready.
    #[command(after_help = format!(
        "Examples:\n  ottla dev restart 2\n  ottla dev restart 2 --port 19092\n\n{EXIT_CODES}"
    ))]
    Restart(Target),
}

#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// The broker id.
    #[arg(value_name = "BROKER", value_parser = broker_id)]
    broker: u16,
    /// The --port of the cluster. Required only if you run several clusters.
    #[arg(long, value_name = "PORT", value_parser = value::number(1, u16::MAX))]
    port: Option<u16>,
}

/// Parses `2`, or `broker-2` as in the banner.
fn broker_id(text: &str) -> Result<u16, String> {
    value::number(1, BROKERS_MAX)(text.strip_prefix("broker-").unwrap_or(text))
}

pub(super) fn run(command: &Command) -> Exit {
    connect::run(match command {
        Command::Kill(target) => send(Action::Kill, target),
        Command::Stop(target) => send(Action::Stop, target),
        Command::Start(target) => send(Action::Start, target),
        Command::Restart(target) => send(Action::Restart, target),
    })
}

async fn send(action: Action, target: &Target) -> Result<(), Failure> {
    let found = find_clusters().await.map_err(|source| Failure::Io {
        what: "reading the temporary directory",
        source,
    })?;
    let FoundClusters { mut own, foreign } = found;
    let ports: Vec<u16> = own.iter().map(|(port, _)| *port).collect();
    let (_, mut stream) = own.swap_remove(choose_cluster(&ports, &foreign, target.port)?);
    drop(own);

    let (action, broker) = (action.name(), target.broker);
    let request = format!("{action} {broker}\n");
    let mut response = String::new();
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await
    };
    if timeout(RESPONSE_TIMEOUT, exchange).await.is_err() {
        return Err(Failure::Unavailable(format!(
            "the {action} of broker-{broker} has not finished after {} s; check its log, and that \
             `ottla dev` is not suspended",
            RESPONSE_TIMEOUT.as_secs()
        )));
    }
    match response.split_once(' ') {
        Some(("ok", text)) => print_text(&format!("{text}\n")),
        Some(("error", text)) => Err(Failure::Rejected(text.to_owned())),
        _ => Err(Failure::Unavailable(
            "`ottla dev` exited before it responded".to_owned(),
        )),
    }
}

/// Returns the index in `own` of the only cluster that can be meant.
fn choose_cluster(own: &[u16], foreign: &[u16], wanted: Option<u16>) -> Result<usize, Failure> {
    let is_meant = |port: &u16| wanted.is_none_or(|wanted| wanted == *port);
    let meant: Vec<usize> = (0..own.len()).filter(|at| is_meant(&own[*at])).collect();
    let choices: Vec<String> = own.iter().map(|port| format!("--port {port}")).collect();
    let choices = choices.join(" or ");
    match meant[..] {
        [only] => return Ok(only),
        [] => {}
        // Clusters in different network namespaces can have the same port.
        _ if wanted.is_some() => {
            return Err(Failure::Usage(
                "several `ottla dev` clusters use this port: give each its own TMPDIR".to_owned(),
            ));
        }
        _ => {
            return Err(Failure::Usage(format!(
                "several `ottla dev` clusters are running: choose one with {choices}"
            )));
        }
    }

    let other = foreign.iter().find(|port| is_meant(port));
    Err(Failure::Unavailable(match (other, wanted) {
        (Some(port), _) => format!(
            "the `ottla dev` cluster on port {port} was started by another user: run this command \
             as that user"
        ),
        (None, Some(port)) if !own.is_empty() => {
            format!("no `ottla dev` cluster is running on port {port}; did you mean {choices}?")
        }
        (None, _) => "no `ottla dev` cluster is running: start one with `ottla dev`, or set the \
                      TMPDIR that it was started with"
            .to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_chosen_only_if_it_is_unambiguous_and_belongs_to_this_user() {
        assert_eq!(choose_cluster(&[7], &[9], None).unwrap(), 0);
        assert_eq!(choose_cluster(&[7, 8], &[8], Some(8)).unwrap(), 1);

        let error = |own, foreign, port| choose_cluster(own, foreign, port).unwrap_err();
        for (error, expected) in [
            (error(&[7, 8], &[], None), "--port 7 or --port 8"),
            (error(&[7, 7], &[], Some(7)), "its own TMPDIR"),
            (error(&[7], &[], Some(8)), "did you mean --port 7?"),
            (error(&[7], &[9], Some(9)), "another user"),
            (error(&[], &[9], None), "another user"),
            (error(&[], &[], None), "start one with"),
        ] {
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
