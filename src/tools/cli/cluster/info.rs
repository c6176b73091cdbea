//! `ottla cluster info`.

use ottla_admin_client::cluster_status::describe;
use ottla_admin_client::cluster_version::fetch_cluster_versions;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_notation::value::shown;
use serde_json::json;

/// Show the cluster's id, version, controller and brokers.
///
/// Unlike `ottla cluster status`, succeeds even if the cluster is not healthy.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut cluster = describe(&mut client).await?;
    cluster.brokers.sort_by_key(|broker| broker.broker_id);
    let version = fetch_cluster_versions(&mut client).await?.map(|it| it.now);
    let controller = (cluster.controller_id >= 0).then_some(cluster.controller_id);

    if args.format == Format::Json {
        let brokers = cluster.brokers.iter().map(|it| {
            json!({"broker": it.broker_id, "host": *it.host, "port": it.port,
                   "rack": it.rack.as_deref(), "is_up": !it.is_fenced})
        });
        return print_json(
            &json!({"cluster_id": *cluster.cluster_id, "cluster_version": version,
                                  "controller": controller, "brokers": brokers.collect::<Vec<_>>()}),
        );
    }
    print_text(&format!(
        "Cluster     {}\n{}Controller  {}\n\n",
        shown(&cluster.cluster_id),
        version.map_or_else(String::new, |it| format!(
            "Version     cluster version {it}\n"
        )),
        controller.map_or_else(|| "none".to_owned(), |id| format!("broker {id}")),
    ))?;
    let rows = cluster.brokers.iter().map(|it| {
        [
            it.broker_id.to_string(),
            it.host.to_string(),
            it.port.to_string(),
            it.rack.as_deref().unwrap_or("-").to_owned(),
            if it.is_fenced { "offline" } else { "up" }.to_owned(),
        ]
    });
    print_table(
        ["BROKER", "HOST", "PORT", "RACK", "STATE"],
        &rows.collect::<Vec<_>>(),
    )
}
