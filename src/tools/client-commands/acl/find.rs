//! `ottla acl list` and `ottla acl delete`.

use std::collections::BTreeSet;

use ottla_admin_client::impact::{abbreviated, counted};
use ottla_admin_client::rules;
use ottla_cli_common::acl_flags::Resources;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_client::ClientError;
use ottla_protocol::messages::DeleteAclsRequest;
use ottla_state::access::{Acl, Operation, Pattern, Permission};

/// The number of ACLs deleted per request. The broker's limit is ten times higher.
const DELETE_CHUNK_SIZE: usize = 1000;

/// List ACLs.
///
/// A resource filter also matches the prefixed and wildcard (*) ACLs that apply to the resource.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla acl list\n  ottla acl list --principal ann\n  ottla acl list \
                  --topic orders --format json"
)]
pub struct ListArgs {
    #[command(flatten)]
    filter: Filter,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// Delete matching ACLs and print them.
///
/// Resource names must match exactly. An omitted filter matches all ACLs.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla acl delete --principal ann --topic orders --operation \
                  write\n  ottla acl delete --principal shop --topic shop. --prefix\n  ottla acl \
                  delete --principal ann --dry-run"
)]
pub struct DeleteArgs {
    #[command(flatten)]
    filter: Filter,
    /// Do not fail if no ACL matches.
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    consent: Consent,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Debug, clap::Args)]
struct Filter {
    /// Match only ACLs for this user, or for *; may be repeated. (--user is the user to
    /// authenticate as.).
    #[arg(long, value_name = "USER", value_parser = rules::principal)]
    principal: Vec<String>,
    #[command(flatten)]
    resources: Resources,
    /// Match only prefixed ACLs. If a resource name is given, the prefix must equal it.
    #[arg(long)]
    prefix: bool,
    /// Match only ACLs for these operations.
    #[arg(long, num_args = 1.., value_delimiter = ',', value_parser = rules::operation)]
    operation: Vec<Operation>,
    /// Match only ACLs for this address or range, or for *; may be repeated.
    #[arg(long, value_parser = rules::host)]
    host: Vec<String>,
    /// Match only allow ACLs.
    #[arg(long, conflicts_with = "deny")]
    allow: bool,
    /// Match only deny ACLs.
    #[arg(long)]
    deny: bool,
}

impl Filter {
    /// Returns whether an ACL matches the filter. Unless `is_exact` is set, a resource name matches
    /// every ACL that applies to the resource.
    fn matches(&self, acl: &Acl, is_exact: bool) -> bool {
        fn among<T: PartialEq>(wanted: &[T], value: &T) -> bool {
            wanted.is_empty() || wanted.contains(value)
        }
        let has_pattern = acl.pattern == rules::pattern(acl.resource_type, self.prefix);
        let has_name = |name: &str| {
            if is_exact || self.prefix {
                has_pattern && acl.name == name
            } else {
                acl.matches_resource(name)
            }
        };
        let has_resource = match &self.resources.all()[..] {
            [] => !self.prefix || acl.pattern == Pattern::Prefixed,
            named => named
                .iter()
                .any(|(kind, name)| *kind == acl.resource_type && has_name(name)),
        };
        let is_left_out = if acl.permission == Permission::Allow {
            self.deny
        } else {
            self.allow
        };
        has_resource
            && !is_left_out
            && among(&self.principal, &acl.principal)
            && among(&self.operation, &acl.operation)
            && among(&self.host, &acl.host)
    }
}

pub(super) async fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut acls = rules::fetch(&mut args.connect.client().await?).await?;
    acls.retain(|acl| args.filter.matches(acl, false));
    ottla_cli_common::reports::print_acls(&acls, args.format)
}

pub(super) async fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    if args.filter.principal.is_empty() && args.filter.resources.all().is_empty() {
        return Err(Failure::Usage(
            "specify a --principal or a resource: deleting all ACLs at once is not supported"
                .to_owned(),
        ));
    }
    let mut client = args.consent.connect(&args.connect).await?;
    let mut acls = rules::fetch(&mut client).await?;
    acls.retain(|acl| args.filter.matches(acl, true));
    if acls.is_empty() && !args.if_exists {
        return Err(Failure::NotFound(
            "no ACL matches; to delete a prefixed ACL, pass --prefix".to_owned(),
        ));
    }

    let principals: BTreeSet<_> = acls.iter().map(|acl| &acl.principal).collect();
    let effect = (!acls.is_empty()).then(|| {
        let principals = abbreviated(principals.into_iter());
        format!("delete {} of {principals}", counted(acls.len(), "ACL"))
    });
    args.consent.review_effects(&mut client, effect).await?;

    for some in acls
        .chunks(DELETE_CHUNK_SIZE)
        .filter(|_| !args.consent.dry_run)
    {
        let request = DeleteAclsRequest {
            filters: some.iter().map(rules::exact_filter).collect(),
        };
        for result in client.call_controller(&request).await?.filter_results {
            ClientError::check(
                "deleting ACLs",
                result.error_code,
                result.error_message.as_deref(),
            )?;
            for acl in &result.matching_acls {
                ClientError::check(
                    "deleting ACLs",
                    acl.error_code,
                    acl.error_message.as_deref(),
                )?;
            }
        }
    }
    ottla_cli_common::reports::print_acls(&acls, args.format)
}
