//! Plans the topics of `ottla apply`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::configs::config_change;
use ottla_admin_client::impact::{self, ConfigScope};
use ottla_client::{Client, ClientError, TOPIC_RESOURCE};
use ottla_protocol::messages::incremental_alter_configs::AlterConfigsResource;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_state::metadata::names::is_internal;
use ottla_state::topic_config::Values;

use crate::migrate::describe_configs;
use crate::plan::{Action, Definition, Plan, Topic, Verb};

pub(super) struct Options<'a> {
    pub(super) prunes: bool,
    pub(super) prunes_configs: bool,
    /// The topics whose config changes may delete records.
    pub(super) allow_loss: &'a [String],
}

pub(super) async fn plan(
    client: &mut Client,
    wanted: &BTreeMap<String, Topic>,
    options: &Options<'_>,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let listed = client.metadata(None, false).await?.topics.into_iter();
    let mut present: BTreeMap<String, MetadataResponseTopic> = listed
        .filter_map(|it| Some((it.name.as_deref()?.to_owned(), it)))
        .collect();
    let views = ottla_admin_client::tenants::own_views(client).await?;
    present.retain(|name, _| !views.contains(name));
    let both = Vec::from_iter(
        wanted
            .keys()
            .filter(|it| present.contains_key(*it))
            .cloned(),
    );
    let mut configs = describe_configs(client, TOPIC_RESOURCE, &both).await?;

    // Each creation is validated alone, so the brokers do not see these collisions.
    let mut created = BTreeSet::new();
    for (name, topic) in wanted {
        let mut refuse = |why: &str| plan.refuse(&format!("topic {name}"), why.to_owned());
        match present.get(name).zip(configs.remove(name)) {
            None if is_internal(name) => refuse("the brokers create it themselves"),
            None if !created.insert(name.replace('.', "_")) => {
                refuse("its name collides with another that differs only in '.' and '_'");
            }
            None => plan.create_topic(name, topic),
            Some((found, configs)) => {
                plan_size(name, topic, found, plan);
                let change = (name.as_str(), &configs?.overrides, &topic.configs);
                Box::pin(plan_configs(client, change, options, plan)).await;
            }
        }
    }

    // By convention, a leading underscore marks the topics of tools, such as `_schemas`.
    let is_surplus = |name: &String| !wanted.contains_key(name) && !name.starts_with('_');
    for (name, topic) in present
        .iter()
        .filter(|it| options.prunes && is_surplus(it.0))
    {
        let impact = Box::pin(impact::of_topic_deletion(client, &[name])).await;
        plan.losses.extend(impact.effects);
        let action = Action::DeleteTopic(name.clone(), topic.topic_id);
        plan.add(
            Verb::Delete,
            &format!("topic {name}"),
            String::new(),
            action,
        );
    }
    Ok(())
}

fn plan_size(name: &str, topic: &Topic, found: &MetadataResponseTopic, plan: &mut Plan) {
    let object = format!("topic {name}");
    let now = i32::try_from(found.partitions.len()).unwrap_or(i32::MAX);
    match topic.partitions {
        Some(count) if count > now => {
            let detail =
                format!("partitions {now} -> {count}, which maps keys to other partitions");
            plan.add(
                Verb::Change,
                &object,
                detail,
                Action::AddPartitions(name.to_owned(), count),
            );
        }
        Some(count) if count < now => {
            plan.refuse(
                &object,
                format!("it has {now} partitions, which cannot be reduced to {count}"),
            );
        }
        _ => {}
    }
    // A partition that is being moved lists more replicas.
    let now = found
        .partitions
        .iter()
        .map(|it| it.replica_nodes.len())
        .min();
    if let Some((wanted, now)) = topic.replication_factor.zip(now)
        && usize::try_from(wanted) != Ok(now)
    {
        let why = format!(
            "its replication factor is {now}, not {wanted}: change that with `ottla partition reassign`"
        );
        plan.refuse(&object, why);
    }
}

async fn plan_configs(
    client: &mut Client,
    (name, present, wanted): (&str, &Values, &Values),
    options: &Options<'_>,
    plan: &mut Plan,
) {
    let set = wanted
        .iter()
        .filter(|(key, value)| present.get(*key) != Some(value));
    let removed =
        (present.keys()).filter(|key| options.prunes_configs && !wanted.contains_key(*key));
    let changes = set.map(|(key, value)| (key, Some(value.as_str())));
    let (mut details, mut configs) = (Vec::new(), Vec::new());
    for (key, new) in changes.chain(removed.map(|key| (key, None))) {
        let [from, to] =
            [present.get(key).map(String::as_str), new].map(|it| it.unwrap_or("(default)"));
        details.push(format!("{key} {from} -> {to}"));
        configs.push(config_change(key, new));
    }
    if configs.is_empty() {
        return;
    }

    let (object, detail) = (format!("topic {name}"), details.join(", "));
    let losses = impact::of_config_change(client, ConfigScope::Topics(&[name]), &configs)
        .await
        .effects;
    if losses.is_empty() || options.allow_loss.iter().any(|it| it == name) {
        plan.losses.extend(losses);
        plan.add(
            Verb::Change,
            &object,
            detail,
            Action::Define(Definition::Configs(AlterConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: name.into(),
                configs,
            })),
        );
    } else {
        let losses = losses.join(", and ");
        plan.refuse(
            &object,
            format!("{detail} would {losses}; pass --allow-loss {name}"),
        );
    }
}
