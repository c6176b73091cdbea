//! `ottla cluster drain`.

use std::time::Duration;

use ottla_admin_client::cluster_status::{BROKER_RESOURCE, fetch_health};
use ottla_admin_client::configs::{DELETE, SET};
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::notice;
use ottla_cli_common::output::print_text;
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_state::metadata::configs::DRAIN;
use tokio::time::sleep;

/// The polling interval of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Move all replicas off a broker.
///
/// Partitions are reassigned a few at a time. The broker receives no new replicas until the drain
/// is undone.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster drain 3 --wait\n  ottla cluster drain 3 \
                  --undo\n\nThe broker may be running or permanently lost. Clients see only a \
                  brief pause for each partition that it leads. Once it is empty, remove it from \
                  the cluster with `ottla cluster remove`.\n\nExit codes: 0 success, 1 rejected, \
                  3 no broker responded."
)]
pub struct Args {
    /// The broker id.
    #[arg(value_name = "BROKER", value_parser = value::number(0, i32::MAX))]
    broker: i32,
    /// Cancel the drain: the broker keeps its remaining replicas and is assigned replicas again.
    #[arg(long)]
    undo: bool,
    /// Wait until the broker is empty, printing progress.
    #[arg(short, long, conflicts_with = "undo")]
    wait: bool,
    /// Validate the request without changing anything.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    set_drained(&mut client, args.broker, !args.undo, args.dry_run).await?;
    match args.wait {
        true => await_empty(&mut client, args.broker).await,
        false => Ok(()),
    }
}

/// Waits until a broker has no replicas, and prints the progress.
pub(super) async fn await_empty(client: &mut Client, broker: i32) -> Result<(), Failure> {
    let mut said = None;
    loop {
        match fetch_health(client).await {
            Ok(health) => {
                let left = health.replicas_on(broker);
                if left == 0 {
                    return print_text(&format!("broker {broker} is empty\n"));
                }
                if said != Some(left) {
                    print_text(&format!(
                        "broker {broker} holds replicas of {left} partitions\n"
                    ))?;
                    said = Some(left);
                }
            }
            Err(error) if error.is_retriable() => notice!("ottla: {error}"),
            Err(error) => return Err(error.into()),
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn set_drained(
    client: &mut Client,
    broker: i32,
    is_drained: bool,
    dry_run: bool,
) -> Result<(), Failure> {
    let (config_operation, value) = if is_drained {
        (SET, Some("true".into()))
    } else {
        (DELETE, None)
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: broker.to_string().into(),
            configs: vec![AlterableConfig {
                name: DRAIN.into(),
                config_operation,
                value,
            }],
        }],
        validate_only: dry_run,
    };
    let response = client.call_controller(&request).await?;
    let what = format!("draining broker {broker}");
    for it in response.responses {
        ClientError::check(&what, it.error_code, it.error_message.as_deref())?;
    }
    Ok(())
}
