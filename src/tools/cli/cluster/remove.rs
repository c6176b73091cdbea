//! `ottla cluster remove`.

use std::time::Duration;

use ottla_admin_client::cluster_status::describe;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::consent::Consent;
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::UnregisterBrokerRequest;
use tokio::time::sleep;

const POLL_ATTEMPTS: u32 = 6;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Permanently remove a drained, stopped broker from the cluster.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster drain 3 --wait && ottla cluster remove 3 --force\n  \
                  ottla cluster remove 3\n\nThe id can be reused by a broker with an empty data \
                  directory. A broker that returns with the old directory is rejected.\n\nExit \
                  codes: 0 removed, 1 rejected, 3 no broker responded."
)]
pub struct Args {
    /// The broker id.
    #[arg(value_name = "BROKER", value_parser = value::number(0, i32::MAX))]
    broker: i32,
    /// Remove the broker even if it is running, which makes it shut down. The broker must still be
    /// drained first.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.consent.connect(&args.connect).await?;
    if !args.force && is_running(&mut client, args.broker).await? {
        return Err(removal_error(
            args.broker,
            ErrorCode::POLICY_VIOLATION,
            Some(
                "the broker is running: stop it first, or pass --force to make it shut down"
                    .to_owned(),
            ),
        ));
    }
    let effect = format!(
        "permanently remove broker {}, if it has no replicas",
        args.broker
    );
    let consent = args.consent.explicit_if(args.force);
    consent.review_effects(&mut client, [effect]).await?;
    if consent.dry_run {
        return check_removable(&mut client, args.broker).await;
    }

    unregister(&mut client, args.broker).await
}

pub(super) async fn unregister(client: &mut Client, broker: i32) -> Result<(), Failure> {
    let response = client
        .call_controller(&UnregisterBrokerRequest { broker_id: broker })
        .await?;
    if response.error_code.is_error() {
        return Err(removal_error(
            broker,
            response.error_code,
            response.error_message.map(|it| it.to_string()),
        ));
    }
    Ok(())
}

/// Fails if the broker is not registered, or has replicas of a visible topic.
async fn check_removable(client: &mut Client, broker: i32) -> Result<(), Failure> {
    let brokers = describe(client).await?.brokers;
    if !brokers.iter().any(|it| it.broker_id == broker) {
        return Err(removal_error(
            broker,
            ErrorCode::BROKER_ID_NOT_REGISTERED,
            None,
        ));
    }
    let topics = client.metadata(None, false).await?.topics;
    let mut partitions = topics.iter().flat_map(|it| &it.partitions);
    if partitions.any(|it| it.replica_nodes.contains(&broker)) {
        let why = Some("the broker still has replicas: drain it first".to_owned());
        return Err(removal_error(broker, ErrorCode::POLICY_VIOLATION, why));
    }
    Ok(())
}

/// Returns whether a broker is running. Polls several times, because the cluster takes a moment to
/// notice that a broker has stopped.
async fn is_running(client: &mut Client, broker: i32) -> Result<bool, Failure> {
    for _ in 0..POLL_ATTEMPTS {
        let cluster = describe(client).await?;
        if !cluster
            .brokers
            .iter()
            .any(|listed| listed.broker_id == broker && !listed.is_fenced)
        {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}

fn removal_error(broker: i32, code: ErrorCode, message: Option<String>) -> Failure {
    Failure::Client(ClientError::Refused {
        what: format!("removing broker {broker}"),
        code,
        message,
    })
}
