//! `ottla cluster upgrade`.

use crate::cli::client::{Client, ClientError};
use crate::cli::connect::{Connect, Failure, print_text};
use crate::protocol::messages::update_features::FeatureUpdateKey;
use crate::protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use crate::server::handlers::api_versions::LEVEL_FEATURE;

/// Let the cluster use what this version adds on its disks and between its brokers, once all brokers run it. There is
/// no way back.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla cluster upgrade\n  ottla cluster upgrade --apply\n\n\
Without --apply nothing is changed: it says whether there is anything to raise, and whether every broker is ready.\n\n\
Exit codes: 0 done, ready, or nothing to do; 1 refused; 3 no broker answered.")]
pub struct Args {
    /// Do it. No older version of Ottla starts on the brokers' data directories afterwards.
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    connect: Connect,
}

/// The cluster's level, and the newest level that one of its brokers knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Levels {
    pub(in crate::cli) now: i16,
    pub(in crate::cli) newest: i16,
}

/// Asks a broker for the levels; `None` if it is Apache Kafka's, or of a version without levels.
pub(in crate::cli) async fn levels(client: &mut Client) -> Result<Option<Levels>, ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: "ottla".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let told = client.ask(&request).await?;
    let newest = told.supported_features.iter().find(|it| &*it.name == LEVEL_FEATURE).map(|it| it.max_version);
    let now = told.finalized_features.iter().find(|it| &*it.name == LEVEL_FEATURE).map(|it| it.max_version_level);
    Ok(now.zip(newest).map(|(now, newest)| Levels { now, newest }))
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let Some(Levels { now, newest }) = levels(&mut client).await? else {
        return print_text(
            "The broker that was asked is of a version without levels: there is nothing to raise before all are replaced.\n",
        );
    };
    if now >= newest {
        return print_text(&format!(
            "The cluster has level {now}, the newest that this version knows: there is nothing to raise.\n"
        ));
    }
    let update =
        FeatureUpdateKey { feature: LEVEL_FEATURE.into(), max_version_level: newest, ..FeatureUpdateKey::default() };
    let request =
        UpdateFeaturesRequest { feature_updates: vec![update], validate_only: !args.apply, ..Default::default() };
    let response = client.ask(&request).await?;
    if response.error_code.is_error() {
        let connection = client.any().await?;
        let what = format!("raising the cluster's level to {newest}");
        return Err(connection.refused(&what, response.error_code, response.error_message.as_deref()).into());
    }
    print_text(&match args.apply {
        true => format!("The cluster has level {newest}.\n"),
        false => format!(
            "Every broker is ready for level {newest}; the cluster has level {now}.\nThere is no way back from it: no older version of Ottla starts on \
             these data directories afterwards.\nTo go on: ottla cluster upgrade --apply\n"
        ),
    })
}
