//! `ottla acl allow` and `ottla acl deny`.

use std::collections::BTreeSet;

use ottla_admin_client::rules;
use ottla_admin_client::rules::ALL;
use ottla_cli_common::acl_flags::Resources;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::notice;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_protocol::messages::CreateAclsRequest;
use ottla_state::access::{Acl, Operation, Pattern, Permission, ResourceType};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The user that the ACL applies to, or * for all clients; may be repeated. (--user is the user
    /// to authenticate as.).
    #[arg(long, required = true, value_name = "USER", value_parser = rules::principal)]
    principal: Vec<String>,
    #[command(flatten)]
    resources: Resources,
    /// Treat the resource names as prefixes.
    #[arg(long)]
    prefix: bool,
    /// The operations, such as Read, Write, Create, Delete, Alter, Describe, DescribeConfigs,
    /// AlterConfigs or All.
    #[arg(long, num_args = 1.., value_delimiter = ',', value_parser = rules::operation)]
    operation: Vec<Operation>,
    /// Add the producer operations: Write, Describe and Create on topics, Write and Describe on
    /// transactional ids.
    #[arg(long)]
    producer: bool,
    /// Add the consumer operations: Read and Describe on topics, Read on groups.
    #[arg(long)]
    consumer: bool,
    /// The client address or range that the ACL applies to, like 10.0.0.0/8; may be repeated.
    #[arg(long, default_value = ALL, value_parser = rules::host)]
    host: Vec<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

impl Args {
    fn operations(&self, kind: ResourceType) -> Vec<Operation> {
        use Operation::{Create, Describe, Read, Write};
        let (of_producer, of_consumer): (&[Operation], &[Operation]) = match kind {
            ResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
            ResourceType::TransactionalId => (&[Write, Describe], &[]),
            ResourceType::Group => (&[], &[Read]),
            _ => (&[], &[]),
        };
        let roles = of_producer
            .iter()
            .filter(|_| self.producer)
            .chain(of_consumer.iter().filter(|_| self.consumer));
        self.operation.iter().chain(roles).copied().collect()
    }

    fn acls(&self, permission: Permission) -> Result<Vec<Acl>, Failure> {
        let mut all = BTreeSet::new();
        for (resource_type, name) in self.resources.require_any()? {
            let (operations, pattern) = (
                self.operations(resource_type),
                rules::pattern(resource_type, self.prefix),
            );
            if operations.is_empty() {
                return Err(Failure::Usage(format!(
                    "specify an --operation for {resource_type} {name:?}"
                )));
            }
            if pattern == Pattern::Prefixed && name.ends_with(ALL) {
                return Err(Failure::Usage(format!(
                    "with --prefix, the * in {name:?} would be matched literally: remove either \
                     the * or --prefix"
                )));
            }
            for (principal, host) in self
                .principal
                .iter()
                .flat_map(|it| self.host.iter().map(move |host| (it, host)))
            {
                all.extend(operations.iter().map(|&operation| {
                    let (name, principal, host) =
                        (name.to_owned(), principal.clone(), host.clone());
                    Acl {
                        resource_type,
                        name,
                        pattern,
                        principal,
                        host,
                        operation,
                        permission,
                    }
                }));
            }
        }
        Ok(all.into_iter().collect())
    }
}

pub(super) async fn run(args: &Args, permission: Permission) -> Result<(), Failure> {
    let acls = args.acls(permission)?;
    let request = CreateAclsRequest {
        creations: acls.iter().map(rules::creation).collect(),
    };
    let results = args
        .connect
        .client()
        .await?
        .call_controller(&request)
        .await?
        .results;
    let outcomes = acls.iter().zip(&results).map(|(acl, it)| {
        Outcome::new(
            &format!("`{acl}`"),
            it.error_code,
            it.error_message.as_deref(),
        )
    });
    check("adding the ACL", &outcomes.collect::<Vec<_>>())?;
    let has_group = acls
        .iter()
        .any(|it| it.resource_type == ResourceType::Group);
    if permission == Permission::Allow && args.consumer && !has_group {
        notice!(
            "ottla: a consumer that joins a group also needs Read on that group; to allow it, \
             repeat this command with --group GROUP"
        );
    }
    ottla_cli_common::reports::print_acls(&acls, args.format)
}
