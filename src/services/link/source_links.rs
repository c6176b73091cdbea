//! The links of a source that is an Ottla cluster.

use std::time::Duration;

use ottla_admin_client::AdminError;
use ottla_admin_client::links::{self, LinkStatus, MirrorState, MirrorStatus, Settings};
use ottla_client::Client;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;

use crate::environment::{Environment, SOURCE_TIMEOUT};
use crate::error::{Error, Result, refuse_any};

/// Outlasts the client's retries, so that the source's last error is reported instead of a timeout.
const LIST_TIMEOUT: Duration = SOURCE_TIMEOUT.saturating_add(Duration::from_secs(2));

#[derive(Default)]
pub(crate) struct SourceLinks(Vec<LinkStatus>);

impl SourceLinks {
    /// Finds none if the link's user may not describe the source cluster.
    pub(crate) async fn read(client: &mut Client) -> Result<Self> {
        if client.any().await?.version(ApiKey::OttlaLink).is_err() {
            return Ok(Self::default());
        }
        match tokio::time::timeout(LIST_TIMEOUT, Box::pin(links::describe(client))).await {
            Ok(Ok(all)) => Ok(Self(all)),
            Ok(Err(AdminError::Client(it)))
                if it.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) =>
            {
                Ok(Self::default())
            }
            Ok(Err(why)) => Err(Error::unavailable(format!(
                "the source does not list its links: {why}"
            ))),
            Err(_) => Err(Error::unavailable(
                "the source does not list its links in time",
            )),
        }
    }

    /// Iterates over the source's links that lead back to this cluster.
    pub(crate) fn back_to(&self, environment: &Environment) -> impl Iterator<Item = &LinkStatus> {
        self.0.iter().filter(|it| {
            it.source_cluster == environment.context.cluster_id && it.settings.tenant.is_none()
        })
    }

    /// Returns why the settings of `flag` are not synced. With a copy in each direction, a removed one
    /// would come back.
    pub(crate) fn conflict(
        &self,
        environment: &Environment,
        flag: &str,
        is_on: fn(&Settings) -> Option<bool>,
    ) -> Option<String> {
        let follows = |it: &MirrorStatus| it.progress.state != MirrorState::Promoted;
        let mut all = self.back_to(environment);
        let back =
            all.find(|it| is_on(&it.settings) == Some(true) && it.mirrors.iter().any(follows))?;
        Some(format!(
            "{flag} has no effect, because the source's link {} has mirrors and uses it too; set it to false on the link of the cluster that is in use",
            back.name
        ))
    }

    /// Returns the source's mirror of a topic of this name in this cluster, and its link.
    pub(crate) fn copy_of(
        &self,
        environment: &Environment,
        topic: &str,
    ) -> Option<(&LinkStatus, &MirrorStatus)> {
        self.back_to(environment)
            .find_map(|it| Some((it, it.mirror(topic)?)))
    }

    /// Fails if the source in turn mirrors one of these mirrors, as after a reversal and a rollback
    /// at once. Each cluster demotes before it asks, so at least one of them finds out.
    pub(crate) fn check_not_circular(
        &self,
        environment: &Environment,
        mirrors: &[String],
    ) -> Result<()> {
        let circular = mirrors
            .iter()
            .filter(|it| self.copy_of(environment, it).is_some() && self.is_mirror(it));
        refuse_any(
            circular
                .map(|it| {
                    format!("topic {it} is a mirror in both clusters: run `ottla link failover` for it in the cluster that clients should use, and then `ottla link reverse` in the other")
                })
                .collect(),
        )
    }

    /// Returns whether the source's topic is an unpromoted mirror.
    pub(crate) fn is_mirror(&self, topic: &str) -> bool {
        self.0
            .iter()
            .filter_map(|it| it.mirror(topic))
            .any(|it| it.progress.state != MirrorState::Promoted)
    }
}
