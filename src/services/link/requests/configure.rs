//! Creates, changes, pauses and deletes links.

use futures::future::try_join_all;
use ottla_admin_client::links::view::Whom;
use ottla_admin_client::links::{Outcome, Patterns, Settings};
use ottla_base::flaws::Flaw;
use ottla_base::ids::ProducerId;
use ottla_base::namespace::{DEFAULT_TENANT, is_same_cluster, local, tenant_of};
use ottla_state::links::{Link, LinkChange, MirrorPhase, SchemaSync};
use ottla_state::metadata::{ClusterMetadata, Record};

use super::decision::{Decision, set_link};
use crate::environment::{Environment, check_unchanged, find_link, selector};
use crate::error::{Error, Result, abridged, refuse_any};
use crate::peers::{self, PeerRequest, Probed};
use crate::promotion;
use crate::source::SourceTopics;
use crate::sync::{acls, schemas, topics};

const LINKS_MAX: usize = 16;
const OFFSET_WAIT_SECONDS: u32 = 60;

pub(super) fn with_settings(mut link: Link, settings: Settings) -> Result<Link> {
    if settings
        .tenant
        .as_ref()
        .is_some_and(|it| it != tenant_of(&link.namespace))
    {
        return Err(Error::refused("a link's tenant cannot be changed"));
    }
    link.set_schemas(match (settings.sync_schemas, link.schemas()) {
        (Some(true), _) => SchemaSync::On,
        (Some(false), SchemaSync::On | SchemaSync::Promoting) => SchemaSync::Abandoning,
        (_, present) => present,
    });
    let link = Link {
        topics: settings.topics.unwrap_or(link.topics),
        excluded: settings.exclude.unwrap_or(link.excluded),
        groups: settings.groups.unwrap_or(link.groups),
        rate: settings.rate.unwrap_or(link.rate),
        syncs_configs: settings.sync_configs.unwrap_or(link.syncs_configs),
        syncs_offsets: settings.sync_offsets.unwrap_or(link.syncs_offsets),
        syncs_acls: settings.sync_acls.unwrap_or(link.syncs_acls),
        shares_schemas: settings.sync_schemas.unwrap_or(link.shares_schemas),
        syncs_group_configs: settings
            .sync_group_configs
            .unwrap_or(link.syncs_group_configs),
        syncs_quotas: settings.sync_quotas.unwrap_or(link.syncs_quotas),
        expires_offsets: settings.expire_offsets.unwrap_or(link.expires_offsets),
        offset_wait_seconds: settings
            .offset_wait_seconds
            .unwrap_or(link.offset_wait_seconds),
        ..link
    };
    for patterns in [&link.topics, &link.excluded, &link.groups] {
        Patterns::new(patterns).map_err(Error::invalid)?;
    }
    Ok(link)
}

pub(super) fn check_one_registry(metadata: &ClusterMetadata, link: &Link) -> Result<()> {
    let mut others = metadata.links().iter().filter(|it| {
        it.name != link.name && it.namespace == link.namespace && it.schemas() != SchemaSync::Off
    });
    match others.next().filter(|_| link.schemas() == SchemaSync::On) {
        Some(other) => Err(Error::refused(format!(
            "link {} already syncs schemas, and the ids of two registries collide: use --sync-schemas false",
            other.name
        ))),
        None => Ok(()),
    }
}

pub(super) fn check_new(metadata: &ClusterMetadata, name: &str) -> Result<()> {
    match metadata.links().get(name) {
        Some(_) => Err(Error::refused(format!(
            "link {name} already exists; `ottla link alter` changes it"
        ))),
        None if metadata.links().iter().len() >= LINKS_MAX => Err(Error::refused(format!(
            "there can be at most {LINKS_MAX} links"
        ))),
        None => Ok(()),
    }
}

/// Connects to the source from every broker.
pub(super) async fn probe(environment: &Environment, name: &str) -> Result<Probed> {
    let brokers = environment.context.alive().into_iter();
    let mut probed: Vec<Probed> =
        try_join_all(brokers.map(|it| peers::call(environment, it, name, PeerRequest::Probe)))
            .await
            .map_err(|it| Error::refused(it.message))?;
    probed.dedup();
    let [Probed { cluster_id, .. }] = &probed[..] else {
        return Err(Error::refused(format!(
            "the brokers' copies of {name}.properties lead to different clusters or registries"
        )));
    };
    if cluster_id.is_empty() || is_same_cluster(cluster_id, &environment.context.cluster_id) {
        return Err(Error::refused(format!(
            "{name}.properties leads to this cluster itself, or to one without a cluster id"
        )));
    }

    Ok(probed.remove(0))
}

pub(super) async fn create(
    environment: &Environment,
    name: String,
    mut settings: Settings,
) -> Result<(Outcome, Decision)> {
    environment.read(|it| check_new(it, &name))?;
    let Probed {
        cluster_id,
        has_registry,
    } = probe(environment, &name).await?;
    settings.sync_schemas.get_or_insert(has_registry);
    let namespace = environment
        .read(|it| namespace_of(it, settings.tenant.as_deref().unwrap_or(DEFAULT_TENANT)))?;
    let defaults = Link {
        name,
        namespace,
        source_cluster: cluster_id,
        groups: vec![".*".to_owned()],
        syncs_configs: true,
        syncs_offsets: true,
        syncs_acls: true,
        syncs_group_configs: true,
        syncs_quotas: true,
        expires_offsets: true,
        offset_wait_seconds: OFFSET_WAIT_SECONDS,
        ..Default::default()
    };
    let link = with_settings(defaults, settings)?;
    let (outcome, has_matches) = survey(environment, &link).await?;
    if !has_matches {
        return Err(Error::refused(
            "no topic that the link's user may Describe at the source matches --topics; each regular expression must match a whole name",
        ));
    }
    let separates_ids = !environment.has_flaw(Flaw::LinkProducerIdsShared);
    Ok((
        outcome,
        Box::new(move |metadata| {
            check_new(metadata, &link.name)?;
            if namespace_of(metadata, tenant_of(&link.namespace))? != link.namespace {
                return Err(Error::refused("the tenant was deleted meanwhile"));
            }
            check_one_registry(metadata, &link)?;
            let ids = metadata
                .decide_producer_ids_above(ProducerId(0))
                .filter(|_| separates_ids);
            Ok(ids.into_iter().chain([set_link(&link)]).collect())
        }),
    ))
}

/// Checks that the source allows what a link needs, and returns the topics that it would add.
/// Also returns whether any new topic matches, even one whose mirror cannot be created yet.
async fn survey(environment: &Environment, link: &Link) -> Result<(Outcome, bool)> {
    let mut client = environment.connect(link).await?;
    let source = SourceTopics::all(environment, &mut client, Whom::All).await?;
    let new = topics::discover(environment, link, &mut client, &source).await?;
    refuse_any(new.problems.into_values().collect())?;
    // These are only warnings, because the link keeps trying, and the cause may be temporary.
    let (names, problems) = topics::preview(environment, link, &new.topics);
    let mut outcome = Outcome {
        topics: names,
        warnings: abridged(problems),
        ..Default::default()
    };
    let tenants = ottla_admin_client::tenants::list(&mut client)
        .await
        .unwrap_or_default();
    let others = tenants
        .iter()
        .filter(|it| !link.source_cluster.starts_with(it.id()));
    if let count @ 1.. = others.count() {
        outcome.warnings.push(format!("the source has {count} other tenants, which this link does not mirror: each needs a link with the credentials of its admin"));
    }
    if link.syncs_acls {
        let (acls, warnings) = acls::read(&mut client).await?;
        outcome.warnings.extend(abridged(warnings));
        outcome
            .warnings
            .extend(acls::missing_users(environment, link, &acls));
    }
    if link.schemas() == SchemaSync::On {
        Box::pin(schemas::check(environment, link, false)).await?;
        outcome.warnings.push(
            "this cluster's schema registry is read-only until `ottla link promote --schemas`"
                .to_owned(),
        );
    }
    Ok((outcome, !new.topics.is_empty()))
}

pub(super) async fn alter(
    environment: &Environment,
    before: Link,
    settings: Settings,
) -> Result<(Outcome, Decision)> {
    // Other settings must be changeable while the source is down.
    let needs_source = settings.topics.is_some() || settings.sync_schemas == Some(true);
    let link = with_settings(before.clone(), settings)?;
    let mut outcome = if needs_source {
        survey(environment, &link).await?.0
    } else {
        Outcome::default()
    };
    {
        let is_selected = selector(&link)?;
        let kept = environment.mirrors(&link.name, |it| {
            it.follows_source() && !is_selected(&it.name)
        });
        outcome.warnings.extend(abridged(
            kept.iter()
                .map(|it| {
                    format!(
                        "topic {} is no longer selected, but stays a mirror until it is promoted or deleted",
                        it.name
                    )
                })
                .collect(),
        ));
    }
    Ok((
        outcome,
        Box::new(move |metadata| {
            check_unchanged(metadata, &before)?;
            check_one_registry(metadata, &link)?;
            Ok(vec![set_link(&link)])
        }),
    ))
}

pub(super) fn set_paused(name: String, is_paused: bool) -> Decision {
    Box::new(move |metadata| {
        let mut link = Link {
            is_paused,
            ..find_link(metadata, &name)?.clone()
        };
        if link.schemas() == SchemaSync::Promoting {
            link.set_schemas(SchemaSync::On);
        }
        let mut records = vec![set_link(&link)];
        for (id, mirror) in metadata
            .links()
            .mirrors_of(&name)
            .filter(|it| it.1.phase() == MirrorPhase::Sealing)
        {
            let mut mirror = mirror.clone();
            promotion::cancel(&mut mirror, "an operator paused or resumed the link");
            records.push(Record::Link(LinkChange::Mirror(id, mirror.into())));
        }
        Ok(records)
    })
}

pub(super) fn delete(metadata: &ClusterMetadata, name: &str) -> Result<Vec<Record>> {
    if find_link(metadata, name)?.schemas() != SchemaSync::Off {
        return Err(Error::refused(format!(
            "the link keeps the schema registry read-only: first run `ottla link promote {name} --schemas` or `ottla link alter {name} --sync-schemas false`"
        )));
    }
    let mirrors = metadata
        .links()
        .mirrors_of(name)
        .filter(|it| it.1.phase() != MirrorPhase::Promoted);
    let names = abridged(
        mirrors
            .filter_map(|(id, _)| Some(local(&metadata.topic_by_id(id)?.name).to_owned()))
            .collect(),
    );
    if !names.is_empty() {
        return Err(Error::refused(format!(
            "the link still has mirrors: {}. Promote them, or pause the link and delete them",
            names.join(", ")
        )));
    }
    Ok(vec![Record::Link(LinkChange::Removed(name.to_owned()))])
}

fn namespace_of(metadata: &ClusterMetadata, tenant: &str) -> Result<String> {
    match metadata.tenants().named(tenant) {
        Some(tenant) => Ok(tenant.settings.namespace.clone()),
        None if tenant == DEFAULT_TENANT => Ok(String::new()),
        None => Err(Error::not_found(format!(
            "tenant {tenant:?} does not exist; `ottla tenant create` creates it"
        ))),
    }
}
