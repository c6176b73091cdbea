//! `ottla acl enforce`.

use crate::cli::client::ClientError;
use crate::cli::cluster::BROKER_RESOURCE;
use crate::cli::connect::{Connect, Failure, print_text};
use crate::protocol::messages::IncrementalAlterConfigsRequest;
use crate::protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use crate::server::handlers::enforce::ENFORCE;

/// The operation of KIP-339 that sets a config.
const SET: i8 = 0;

/// Make ACLs count, on all brokers at once. Refused while no user who can sign in could change ACLs afterwards.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla acl enforce\n  ottla acl enforce --off")]
pub struct Args {
    /// Let every client do everything again. The ACLs stay.
    #[arg(long)]
    off: bool,
    /// Only say whether it would work.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let switch =
        AlterableConfig { name: ENFORCE.into(), config_operation: SET, value: Some((!args.off).to_string().into()) };
    let all_brokers =
        AlterConfigsResource { resource_type: BROKER_RESOURCE, resource_name: "".into(), configs: vec![switch] };
    let request = IncrementalAlterConfigsRequest { resources: vec![all_brokers], validate_only: args.dry_run };
    for result in args.connect.client().await?.ask_controller(&request).await?.responses {
        let what = if args.off { "ceasing to enforce ACLs" } else { "enforcing ACLs" };
        ClientError::check(what, result.error_code, result.error_message.as_deref())?;
    }
    print_text(match (args.dry_run, args.off) {
        (true, _) => "It would work. Nothing is changed.\n",
        (false, true) => "ACLs are not enforced: every client may do everything.\n",
        (false, false) => "ACLs are enforced.\n",
    })
}
