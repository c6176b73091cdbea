//! `ottla acl list` and `ottla acl delete`.

use super::rules::{self, Resources};
use crate::cli::client::ClientError;
use crate::cli::connect::{Connect, Failure, Format};
use crate::machine::access::{Acl, Operation, Pattern, Permission};
use crate::protocol::messages::DeleteAclsRequest;

/// How many ACLs one request deletes. A broker takes ten times as many.
const DELETED_AT_ONCE: usize = 1000;

/// List ACLs: all, or those that fit. For a resource, also those for its prefixes and for *.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla acl list\n  ottla acl list --principal ann\n  ottla acl list --topic orders --format json"
)]
pub struct ListArgs {
    #[command(flatten)]
    filter: Filter,
    /// How the result is printed.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// Delete the ACLs that fit, and print them. Names count exactly; what is left out fits all.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla acl delete --principal ann --topic orders --operation write\n  \
ottla acl delete --principal shop --topic shop. --prefix\n  ottla acl delete --principal ann --dry-run")]
pub struct DeleteArgs {
    #[command(flatten)]
    filter: Filter,
    /// It is fine if no ACL fits.
    #[arg(long)]
    if_exists: bool,
    /// Only print what would be deleted.
    #[arg(long)]
    dry_run: bool,
    /// How the result is printed.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Debug, clap::Args)]
struct Filter {
    /// Only those that name this user, or *; may be repeated. --user is the one who signs in.
    #[arg(long, value_name = "USER", value_parser = rules::principal)]
    principal: Vec<String>,
    #[command(flatten)]
    resources: Resources,
    /// Only those for a prefix, which is exactly the name if one is given.
    #[arg(long)]
    prefix: bool,
    /// Only those that name one of these operations.
    #[arg(long, num_args = 1.., value_delimiter = ',', value_parser = rules::operation)]
    operation: Vec<Operation>,
    /// Only those that name this address or range, or *; may be repeated.
    #[arg(long, value_parser = rules::host)]
    host: Vec<String>,
    /// Only those that allow.
    #[arg(long, conflicts_with = "deny")]
    allow: bool,
    /// Only those that deny.
    #[arg(long)]
    deny: bool,
}

impl Filter {
    /// Whether an ACL fits. Unless the name `is_exact`, every ACL about the resource does.
    fn fits(&self, acl: &Acl, is_exact: bool) -> bool {
        fn among<T: PartialEq>(wanted: &[T], value: &T) -> bool {
            wanted.is_empty() || wanted.contains(value)
        }
        let has_pattern = acl.pattern == rules::pattern(acl.resource_type, self.prefix);
        let has_name =
            |name: &str| if is_exact || self.prefix { has_pattern && acl.name == name } else { acl.is_about(name) };
        let has_resource = match &self.resources.all()[..] {
            [] => !self.prefix || acl.pattern == Pattern::Prefixed,
            named => named.iter().any(|(kind, name)| *kind == acl.resource_type && has_name(name)),
        };
        let is_left_out = if acl.permission == Permission::Allow { self.deny } else { self.allow };
        has_resource
            && !is_left_out
            && among(&self.principal, &acl.principal)
            && among(&self.operation, &acl.operation)
            && among(&self.host, &acl.host)
    }
}

pub(super) async fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut acls = rules::fetch(&mut args.connect.client().await?).await?;
    acls.retain(|acl| args.filter.fits(acl, false));
    rules::print(&acls, args.format)
}

pub(super) async fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    if args.filter.principal.is_empty() && args.filter.resources.all().is_empty() {
        return Err(Failure::Usage("name a --principal or a resource: ACLs are not deleted all at once".to_owned()));
    }
    let mut client = args.connect.client().await?;
    let mut acls = rules::fetch(&mut client).await?;
    acls.retain(|acl| args.filter.fits(acl, true));
    if acls.is_empty() && !args.if_exists {
        return Err(Failure::NotFound("no ACL fits; one for a prefix is named with --prefix".to_owned()));
    }
    for some in acls.chunks(DELETED_AT_ONCE).filter(|_| !args.dry_run) {
        let request = DeleteAclsRequest { filters: some.iter().map(rules::exact_filter).collect() };
        for result in client.ask_controller(&request).await?.filter_results {
            ClientError::check("deleting ACLs", result.error_code, result.error_message.as_deref())?;
            for acl in &result.matching_acls {
                ClientError::check("deleting ACLs", acl.error_code, acl.error_message.as_deref())?;
            }
        }
    }
    rules::print(&acls, args.format)
}
