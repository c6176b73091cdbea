//! `ottla acl enforce`.

use ottla_admin_client::cluster_status::BROKER_RESOURCE;
use ottla_admin_client::configs::SET;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::output::print_text;
use ottla_client::ClientError;
use ottla_protocol::extension::ENFORCE;
use ottla_protocol::messages::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};

/// Enable ACL enforcement on all brokers.
///
/// The request is rejected if no user who can authenticate would be allowed to change ACLs
/// afterwards.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla acl enforce\n  ottla acl enforce --off")]
pub struct Args {
    /// Disable enforcement, so that all clients are allowed all operations. The ACLs are kept.
    #[arg(long)]
    off: bool,
    /// Validate the request without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let switch = AlterableConfig {
        name: ENFORCE.into(),
        config_operation: SET,
        value: Some((!args.off).to_string().into()),
    };
    let all_brokers = AlterConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: "".into(),
        configs: vec![switch],
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![all_brokers],
        validate_only: args.dry_run,
    };
    for result in args
        .connect
        .client()
        .await?
        .call_controller(&request)
        .await?
        .responses
    {
        let what = if args.off {
            "disabling ACL enforcement"
        } else {
            "enforcing ACLs"
        };
        ClientError::check(what, result.error_code, result.error_message.as_deref())?;
    }
    print_text(match (args.dry_run, args.off) {
        (true, _) => "The request is valid. Nothing was changed.\n",
        (false, true) => "ACLs are not enforced: all clients are allowed all operations.\n",
        (false, false) => "ACLs are enforced.\n",
    })
}
