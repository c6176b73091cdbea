//! `ottla partition throttle`, and the throttle of `ottla partition reassign`.

use ottla_admin_client::cluster_status::BROKER_RESOURCE;
use ottla_admin_client::configs::parse_value;
use ottla_admin_client::configs::{DELETE, SET};
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::notice;
use ottla_cli_common::output::print_text;
use ottla_client::{Client, ClientError};
use ottla_config::lenient;
use ottla_notation::units::in_units;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use ottla_state::metadata::configs::THROTTLE_RATES;

use super::selection::id_list;

/// Change or remove the reassignment throttle of all online brokers.
///
/// The throttle limits the bytes per second that each broker sends and receives for new replicas. It
/// lasts until it is removed or the broker restarts. It overrides a cluster-wide default throttle,
/// but cannot exceed cluster.move_bytes_per_second.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla partition throttle 10MiB\n  ottla partition throttle off"
)]
pub struct Args {
    /// Bytes per second, such as 10MiB, or `off`.
    #[arg(value_name = "RATE", value_parser = rate_or_off)]
    rate: Throttle,
    #[command(flatten)]
    connect: Connect,
}

/// A rate in bytes per second, or `None` for no throttle.
#[derive(Clone, Copy, Debug)]
struct Throttle(Option<u64>);

fn rate_or_off(text: &str) -> Result<Throttle, String> {
    match lenient::unquoted(text).to_ascii_lowercase().as_str() {
        "off" | "none" => Ok(Throttle(None)),
        _ => rate(text).map(|rate| Throttle(Some(rate))),
    }
}

/// Parses a rate such as `1048576`, `10MiB` or `10MiB/s`.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    let size = lenient::unquoted(text).trim_end_matches("/s");
    let bytes = parse_value("throttle.bytes", size).ok();
    let bytes = bytes
        .and_then(|it| it.parse::<i64>().ok())
        .filter(|it| *it > 0);
    let expected = || "expected a positive number of bytes per second, such as 10MiB".to_owned();
    bytes.map(i64::unsigned_abs).ok_or_else(expected)
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let brokers: Vec<i32> = client.brokers().keys().copied().collect();
    set_throttle(&mut client, &brokers, args.rate.0).await?;
    if args.rate.0.is_none() {
        warn_of_defaults(&mut client).await;
    }
    let brokers = id_list(&brokers);
    print_text(&match args.rate.0 {
        Some(rate) => format!("Brokers {brokers} are throttled to {}/s.\n", in_units(rate)),
        None => format!("The throttle of brokers {brokers} is removed.\n"),
    })
}

/// Names the cluster-wide throttles, which apply to every broker that has none of its own.
async fn warn_of_defaults(client: &mut Client) {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: "".into(),
            configuration_keys: Some(THROTTLE_RATES.map(Into::into).into()),
        }],
        ..Default::default()
    };
    // The change has been made, so a failure here must not fail the command.
    let results = client.call_any(&request).await.unwrap_or_default().results;
    for config in results.iter().flat_map(|it| &it.configs) {
        if let Some(Ok(rate)) = config.value.as_deref().map(str::parse) {
            notice!(
                "ottla: the cluster-wide throttle of {}/s still applies; remove it with `ottla broker config delete {}`",
                in_units(rate),
                shown(&config.name)
            );
        }
    }
}

/// Sets or removes the throttle of those of the brokers that are online.
pub(super) async fn set_throttle(
    client: &mut Client,
    brokers: &[i32],
    rate: Option<u64>,
) -> Result<(), ClientError> {
    let config = |name: &str| AlterableConfig {
        name: name.into(),
        config_operation: if rate.is_some() { SET } else { DELETE },
        value: rate.map(|it| it.to_string().into()),
    };
    let online = brokers
        .iter()
        .filter(|it| client.brokers().contains_key(it));
    let requests = online.map(|broker| {
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: BROKER_RESOURCE,
                resource_name: broker.to_string().into(),
                configs: THROTTLE_RATES.map(config).into(),
            }],
            validate_only: false,
        };
        (*broker, request)
    });
    for (broker, response) in client.call_each(requests.collect(), client.timeout()).await {
        let what = format!("changing the throttle of broker {broker}");
        for it in response?.responses {
            ClientError::check(&what, it.error_code, it.error_message.as_deref())?;
        }
    }
    Ok(())
}
