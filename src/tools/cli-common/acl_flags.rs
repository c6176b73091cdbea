//! The flags that select the resources of ACLs.

use ottla_admin_client::rules::topic;
use ottla_notation::value;
use ottla_state::access::{CLUSTER_NAME, ResourceType};

use crate::failure::Failure;

/// The command-line options that select ACL resources.
#[derive(Debug, clap::Args)]
pub struct Resources {
    /// A topic, or * for all; may be repeated.
    #[arg(long, value_parser = topic)]
    topic: Vec<String>,
    /// A group, or * for all; may be repeated.
    #[arg(long, value_parser = value::group)]
    group: Vec<String>,
    /// A transactional id, or * for all; may be repeated.
    #[arg(long, value_name = "ID", value_parser = value::transactional_id)]
    transactional_id: Vec<String>,
    /// The cluster itself.
    #[arg(long)]
    cluster: bool,
}

impl Resources {
    /// Returns the type and name of each selected resource.
    pub fn all(&self) -> Vec<(ResourceType, &str)> {
        let kinds = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let named = kinds
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named
            .chain(
                self.cluster
                    .then_some((ResourceType::Cluster, CLUSTER_NAME)),
            )
            .collect()
    }

    /// Returns the selected resources, or a usage error if there are none.
    pub fn require_any(&self) -> Result<Vec<(ResourceType, &str)>, Failure> {
        let missing = || {
            Failure::Usage(
                "specify a resource: --topic, --group, --transactional-id or --cluster".to_owned(),
            )
        };
        Some(self.all())
            .filter(|all| !all.is_empty())
            .ok_or_else(missing)
    }
}
