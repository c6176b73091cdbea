//! `ottla cluster upgrade`.

use crate::cli::client::{Client, ClientError};
use crate::cli::connect::{Connect, Failure, print_text};
use crate::protocol::messages::update_features::FeatureUpdateKey;
use crate::protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use crate::server::handlers::api_versions::LEVEL_FEATURE;

/// Raise the cluster version after all brokers are upgraded (irreversible).
///
/// Enables the changes that this release makes to the on-disk format and the inter-broker protocol.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla cluster upgrade\n  ottla cluster upgrade --apply\n\n\
Without --apply nothing is changed: the command reports whether a newer cluster version (level) is available and whether every broker supports it.\n\n\
Exit codes: 0 upgraded, ready to upgrade, or up to date; 1 rejected; 3 no broker responded.")]
pub struct Args {
    /// Perform the upgrade. Afterwards, older releases of Ottla cannot start on the brokers' data directories.
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    connect: Connect,
}

/// The current cluster version, and the newest version that the queried broker supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) struct ClusterVersions {
    pub(in crate::cli) now: i16,
    pub(in crate::cli) newest: i16,
}

/// Queries a broker for the current and newest supported cluster version. Returns `None` for Apache Kafka and for Ottla releases that predate cluster versions.
pub(in crate::cli) async fn fetch_cluster_versions(client: &mut Client) -> Result<Option<ClusterVersions>, ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: "ottla".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let told = client.call_any(&request).await?;
    let newest = told.supported_features.iter().find(|it| &*it.name == LEVEL_FEATURE).map(|it| it.max_version);
    let now = told.finalized_features.iter().find(|it| &*it.name == LEVEL_FEATURE).map(|it| it.max_version_level);
    Ok(now.zip(newest).map(|(now, newest)| ClusterVersions { now, newest }))
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let Some(ClusterVersions { now, newest }) = fetch_cluster_versions(&mut client).await? else {
        return print_text(
            "The queried broker does not support cluster versions: upgrade all brokers to a newer release first.\n",
        );
    };
    if now >= newest {
        return print_text(&format!(
            "The cluster version is {now}, the newest that this release supports: there is nothing to upgrade.\n"
        ));
    }

    let update =
        FeatureUpdateKey { feature: LEVEL_FEATURE.into(), max_version_level: newest, ..FeatureUpdateKey::default() };
    let request =
        UpdateFeaturesRequest { feature_updates: vec![update], validate_only: !args.apply, ..Default::default() };
    let response = client.call_any(&request).await?;
    if response.error_code.is_error() {
        let connection = client.any().await?;
        let what = format!("raising the cluster version to {newest}");
        return Err(connection.refused(&what, response.error_code, response.error_message.as_deref()).into());
    }

    print_text(&match args.apply {
        true => format!("The cluster version is now {newest}.\n"),
        false => format!(
            "Every broker is ready for cluster version {newest}; the current version is {now}.\nThe upgrade is irreversible: older releases of Ottla cannot start on \
            these data directories afterwards.\nTo proceed: ottla cluster upgrade --apply\n"
        ),
    })
}
