//! `ottla cluster upgrade`.

use ottla_admin_client::broker_probe::fetch_newest_versions;
use ottla_admin_client::cluster_version::{ClusterVersions, fetch_cluster_versions};
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::output::print_text;
use ottla_protocol::extension::LEVEL_FEATURE;
use ottla_protocol::messages::UpdateFeaturesRequest;
use ottla_protocol::messages::update_features::FeatureUpdateKey;

/// Raise the cluster version after all brokers are upgraded (irreversible).
///
/// Enables the changes that this release makes to the on-disk format and the inter-broker protocol.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster upgrade\n  ottla cluster upgrade --apply\n\nWithout \
                  --apply nothing is changed: the command reports whether a newer cluster version \
                  (level) is available and whether every broker supports it.\n\nExit codes: 0 \
                  upgraded, ready to upgrade, or up to date; 1 rejected; 3 no broker responded."
)]
pub struct Args {
    /// Perform the upgrade. Afterwards, older releases of Ottla cannot start on the brokers' data
    /// directories.
    #[arg(long)]
    apply: bool,
    /// Change nothing, which is the default.
    #[arg(long = "dry-run", conflicts_with = "apply")]
    _dry_run: bool,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let consent = Consent::given(!args.apply);
    let mut client = consent.connect(&args.connect).await?;
    let Some(ClusterVersions { now, newest }) = fetch_cluster_versions(&mut client).await? else {
        return print_text(
            "The queried broker does not support cluster versions: upgrade all brokers to a newer \
             release first.\n",
        );
    };
    if now >= newest {
        // A broker that runs an older release knows of no newer cluster version.
        let supported = Box::pin(fetch_newest_versions(&mut client)).await?;
        if let Some(next) = supported.values().max().filter(|it| **it > now) {
            let older = match supported.iter().find(|(_, it)| **it == newest) {
                Some((id, _)) => format!("broker {id}"),
                None => "the queried broker".to_owned(),
            };
            return Err(Failure::Data {
                what: format!("cannot raise the cluster version to {next}"),
                problem: format!(
                    "{older} runs an older release, which supports cluster versions up to \
                     {newest}: upgrade it first"
                ),
            });
        }
        return print_text(&format!(
            "The cluster version is {now}, the newest that the reachable brokers support: there \
             is nothing to upgrade.\n"
        ));
    }

    let effect = format!("irreversibly raise the cluster version from {now} to {newest}");
    consent.review_effects(&mut client, [effect]).await?;
    let update = FeatureUpdateKey {
        feature: LEVEL_FEATURE.into(),
        max_version_level: newest,
        ..FeatureUpdateKey::default()
    };
    let request = UpdateFeaturesRequest {
        feature_updates: vec![update],
        validate_only: !args.apply,
        ..Default::default()
    };
    let response = client.call_any(&request).await?;
    if response.error_code.is_error() {
        let connection = client.any().await?;
        let what = format!("raising the cluster version to {newest}");
        return Err(connection
            .refused(
                &what,
                response.error_code,
                response.error_message.as_deref(),
            )
            .into());
    }

    print_text(&match args.apply {
        true => format!("The cluster version is now {newest}.\n"),
        false => format!(
            "Every broker is ready for cluster version {newest}; the current version is \
             {now}.\nThe upgrade is irreversible: older releases of Ottla cannot start on these \
             data directories afterwards.\nTo proceed: ottla cluster upgrade --apply\n"
        ),
    })
}
