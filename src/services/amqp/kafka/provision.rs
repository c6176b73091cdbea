//! Creates queues and topics, and creates and deletes subscriptions.

use std::sync::Arc;
use std::time::Duration;

use ottla_admin_client::AdminError;
use ottla_admin_client::configs::config_change;
use ottla_admin_client::queues::create::{NewQueue, create_queue};
use ottla_admin_client::queues::{BACKOFF, OFFSET_RESET, alter_group_configs, group_configs};
use ottla_admin_client::queues::{dead_letters, describe_queue};
use ottla_admin_client::topics::create_topic_if_missing;
use ottla_base::namespace::qualify;
use ottla_client::{Client, ClientError, RETRY_PAUSE};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{DeleteGroupsRequest, ListGroupsRequest};
use ottla_protocol::value::Text;
use ottla_state::group_config::{DEAD_LETTER_TOPIC, GroupConfig, JMS_CONFIGS, SUBSCRIPTION_ID};
use ottla_state::topic_config::{RETENTION_QUEUES, Values, WAIT_FOR_QUEUES};
use tokio::time::{Instant, sleep};

use super::{Caller, Claim, Membership, Topic};
use crate::access::KAFKA_TIMEOUT;
use crate::address::SHARED_PREFIX;
use crate::fault::{Fault, Result, condition};

/// The number of deliveries that ActiveMQ Artemis allows.
const DELIVERY_LIMIT: i64 = 10;
const DEAD_LETTER_SUFFIX: &str = ".dead";
/// How often a caller looks for subscriptions that a crash has left behind.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);

/// A durable or shared subscription.
pub(crate) struct Subscription {
    pub(crate) group: Text,
    pub(crate) topic: String,
    /// The hash of the topic and the selector.
    pub(crate) id: Text,
    pub(crate) is_durable: bool,
}

impl Caller {
    fn stored_name(&self, name: &str) -> Text {
        qualify(self.namespace(), name).into_owned().into()
    }

    /// Returns a group's configs as this broker knows them.
    pub(crate) fn group_config(&self, group: &str) -> Arc<GroupConfig> {
        let group = self.stored_name(group);
        self.service
            .context
            .controller
            .read(|it| it.queues().config(&group))
    }

    fn group_settings(&self, group: &str) -> Values {
        let group = self.stored_name(group);
        let controller = &self.service.context.controller;
        controller
            .read(|it| it.queues().settings(&group).map(|it| it.values.clone()))
            .unwrap_or_default()
    }

    /// Returns whether this broker knows that a share group reads a topic.
    pub(crate) fn reads(&self, group: &str, topic: &Topic) -> bool {
        let group = self.stored_name(group);
        self.service
            .context
            .controller
            .read(|it| it.queues().subscription(&group, topic.id).is_some())
    }

    /// Fails if a name is that of a view, which only subscribers can use.
    pub(crate) fn check_not_a_view(&self, name: &str) -> Result<()> {
        let stored = self.stored_name(name);
        match self
            .service
            .context
            .controller
            .read(|it| it.why_not_a_topic(&stored))
        {
            Some(_) => Err(Fault::unsupported(format!(
                "{name} is a view, which only a subscriber that is neither durable nor shared can read."
            ))),
            None => Ok(()),
        }
    }

    fn check_may_create(&self, topic: &str, command: &str) -> Result<()> {
        match self.service.context.topics.auto_create {
            true => Ok(()),
            false => Err(Fault::new(
                condition::NOT_FOUND,
                format!(
                    "{topic} does not exist, and topics.auto_create is false. Create it with `{command}`."
                ),
            )),
        }
    }

    /// Waits until this broker knows a topic that was just created.
    async fn created_topic(&self, name: &str) -> Result<Arc<Topic>> {
        let deadline = Instant::now() + KAFKA_TIMEOUT;
        loop {
            match self.find_topic(name).await? {
                Some(topic) => return Ok(topic),
                None if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
                None => {
                    return Err(Fault::new(
                        condition::NOT_FOUND,
                        format!("Topic {name} has been deleted."),
                    ));
                }
            }
        }
    }

    /// Returns a topic, and creates it if necessary.
    pub(crate) async fn ensure_topic(&self, name: &str) -> Result<Arc<Topic>> {
        if let Some(topic) = self.find_topic(name).await? {
            return Ok(topic);
        }
        let configs = [(WAIT_FOR_QUEUES, "true"), (RETENTION_QUEUES, "declared")];
        let flags = configs.map(|(key, value)| format!("--config {key}={value}"));
        self.check_may_create(
            name,
            &format!("ottla topic create {name} {}", flags.join(" ")),
        )?;
        let _turn = self.clients.acquire().await;
        create_topic_if_missing(&mut self.new_client().await?, name, Some(1), &configs).await?;
        self.created_topic(name).await
    }

    /// Returns the configs of a new group, apart from those that are already `set`.
    fn jms_configs(&self, set: &Values) -> Values {
        let limit = DELIVERY_LIMIT
            .min(self.service.context.group_bounds.deliveries_max)
            .to_string();
        let all = JMS_CONFIGS
            .into_iter()
            .chain([("share.delivery.count.limit", &*limit)]);
        all.filter(|it| !set.contains_key(it.0))
            .map(|it| (it.0.to_owned(), it.1.to_owned()))
            .collect()
    }

    /// Returns a queue's topic, and creates what is missing of the queue.
    pub(crate) async fn ensure_queue(&self, name: &str, group: &str) -> Result<Arc<Topic>> {
        if let Some(topic) = self
            .find_topic(name)
            .await?
            .filter(|it| self.reads(group, it))
        {
            return Ok(topic);
        }
        self.check_not_a_view(name)?;
        let _turn = self.provisioning.lock().await;
        let command = format!("ottla queue create {group} --topic {name} --jms");
        match self.find_topic(name).await? {
            Some(topic) if self.reads(group, &topic) => return Ok(topic),
            Some(_) => {}
            None => self.check_may_create(name, &command)?,
        }
        let set = self.group_settings(group);
        let mut configs = self.jms_configs(&set);
        if !set.contains_key(DEAD_LETTER_TOPIC) {
            // As a default it would be left out with a warning, which no AMQP client sees.
            configs.insert(
                DEAD_LETTER_TOPIC.to_owned(),
                format!("{group}{DEAD_LETTER_SUFFIX}"),
            );
        }
        let mut client = self.new_client().await?;
        if name.ends_with(DEAD_LETTER_SUFFIX) {
            // Its consumer may come before the queue whose dead letters it is to hold.
            if self.find_topic(name).await?.is_none() {
                create_topic_if_missing(&mut client, name, Some(1), &dead_letters::topic_configs())
                    .await?;
            }
            // The dead letter of a Kafka record keeps the time at which it expired.
            configs.remove("share.schedule.enable");
        }
        let new = NewQueue {
            group: group.to_owned(),
            topic: name.to_owned(),
            partitions: Some(1),
            configs,
            holds_retention: true,
        };
        let created = Box::pin(create_queue(&mut client, &new)).await;
        created.map_err(Fault::from).map_err(|it| {
            let why = format!("The queue {group} does not exist, and cannot be created ({}). An admin can run `{command}`.", it.description);
            Fault::new(it.condition, why)
        })?;
        self.created_topic(name).await
    }

    /// Joins a subscription. It is created if it does not exist, or has another topic or selector.
    pub(crate) async fn subscribe(
        self: &Arc<Self>,
        subscription: &Subscription,
    ) -> Result<(Arc<Topic>, Membership)> {
        let Subscription {
            group,
            id,
            is_durable,
            ..
        } = subscription;
        self.check_not_a_view(&subscription.topic)?;
        let topic = self.ensure_topic(&subscription.topic).await?;
        topic.authorize(ottla_state::access::Operation::Read)?;
        let mut cleaned = self.provisioning.lock().await;
        if !is_durable && cleaned.is_none_or(|at| at.elapsed() >= CLEANUP_INTERVAL) {
            *cleaned = Some(Instant::now());
            self.delete_abandoned(&mut self.new_client().await?).await;
        }
        let _lock = self.lock_subscription(group).await?;
        let is_current = self.reads(group, &topic)
            && self
                .group_settings(group)
                .get(SUBSCRIPTION_ID)
                .is_some_and(|it| **it == **id);
        if !is_current || !(*is_durable || self.is_member(group, &topic.name)) {
            Box::pin(self.create_subscription(&mut self.new_client().await?, subscription)).await?;
        }
        let membership = self.join(group, &topic.name);
        membership.wait_until_joined().await?;
        Ok((topic, membership))
    }

    /// Keeps other brokers from deleting a subscription between its creation and the join, or from
    /// creating it between the deletion of its group and that of its configs.
    async fn lock_subscription(self: &Arc<Self>, group: &str) -> Result<Claim> {
        let deadline = Instant::now() + KAFKA_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(claim) = self.claim(lock_name(group)).await {
                return Ok(claim);
            }
        }
        Err(Fault::new(
            condition::RESOURCE_LOCKED,
            "Another broker is changing the subscription. Try again.",
        ))
    }

    /// Deletes the shared subscriptions that are not durable and have no consumers.
    async fn delete_abandoned(self: &Arc<Self>, client: &mut Client) {
        let request = ListGroupsRequest {
            states_filter: vec!["Empty".into()],
            types_filter: vec!["share".into()],
        };
        let requests = client
            .brokers()
            .keys()
            .map(|it| (*it, request.clone()))
            .collect();
        for (_, response) in client.call_each(requests, Duration::from_secs(1)).await {
            let groups = response.into_iter().flat_map(|it| it.groups);
            for group in groups
                .filter(|it| it.group_id.starts_with(SHARED_PREFIX))
                .take(20)
            {
                if let Some(_lock) = self.claim(lock_name(&group.group_id)).await {
                    drop(delete(client, &group.group_id).await);
                }
            }
        }
    }

    async fn create_subscription(
        &self,
        client: &mut Client,
        subscription: &Subscription,
    ) -> Result<()> {
        let Subscription {
            group,
            topic,
            id,
            is_durable,
        } = subscription;
        let stored = stored_id(client, group).await?;
        let is_changed = stored.as_ref().is_some_and(|it| **it != **id);
        if is_changed || (!is_durable && stored.is_some()) {
            match delete(client, group).await {
                Err(error) if error.code() == Some(ErrorCode::NON_EMPTY_GROUP) && is_changed => {
                    let why = "The subscription has consumers with another topic or selector.";
                    return Err(Fault::new(condition::RESOURCE_LOCKED, why));
                }
                Err(error) if error.code() == Some(ErrorCode::NON_EMPTY_GROUP) => {}
                deleted => deleted?,
            }
        }
        let described = group_configs(client, group).await?.into_iter();
        let set: Values = described
            .filter_map(|(name, (value, is_set))| is_set.then_some((name, value)))
            .collect();
        let dead_letters = if *is_durable {
            format!("{topic}{DEAD_LETTER_SUFFIX}")
        } else {
            String::new()
        };
        let mut configs = self.jms_configs(&set);
        let own = [
            (SUBSCRIPTION_ID, &**id),
            (DEAD_LETTER_TOPIC, &*dead_letters),
            (BACKOFF, "1000"),
        ];
        configs.extend(
            own.into_iter()
                .filter(|it| !set.contains_key(it.0))
                .map(|it| (it.0.to_owned(), it.1.to_owned())),
        );
        // If the group has outlived its topic, all of the new topic's messages are newer than it.
        let start = match describe_queue(client, group).await {
            Ok(_) if *is_durable && stored.is_some() && !is_changed => "earliest",
            Ok(_) | Err(AdminError::NoGroup(_)) => "latest",
            Err(failure) => return Err(failure.into()),
        };
        configs.insert(OFFSET_RESET.to_owned(), start.to_owned());
        let new = NewQueue {
            group: group.to_string(),
            topic: topic.clone(),
            partitions: Some(1),
            configs,
            holds_retention: *is_durable,
        };
        Box::pin(create_queue(client, &new)).await?;
        if *is_durable {
            // A member's heartbeat can be the first to subscribe to a topic that is created again.
            let change = config_change(OFFSET_RESET, Some("earliest"));
            alter_group_configs(client, group, vec![change]).await?;
        }
        Ok(())
    }

    pub(crate) async fn has_subscription(&self, group: &str) -> Result<bool> {
        let _turn = self.clients.acquire().await;
        Ok(stored_id(&mut self.new_client().await?, group)
            .await?
            .is_some())
    }

    /// Deletes a subscription with its messages. Fails if it has consumers.
    pub(crate) async fn unsubscribe(self: &Arc<Self>, group: &str) -> Result<()> {
        let _turn = self.provisioning.lock().await;
        let _lock = self.lock_subscription(group).await?;
        delete(&mut self.new_client().await?, group)
            .await
            .map_err(|error| match error.code() {
                Some(ErrorCode::NON_EMPTY_GROUP) => Fault::new(
                    condition::RESOURCE_LOCKED,
                    "The subscription has consumers. Close them first.",
                ),
                _ => error.into(),
            })
    }
}

async fn stored_id(client: &mut Client, group: &str) -> Result<Option<String>, ClientError> {
    let id = group_configs(client, group).await?.remove(SUBSCRIPTION_ID);
    Ok(id.map(|it| it.0).filter(|it| !it.is_empty()))
}

async fn delete(client: &mut Client, group: &str) -> Result<(), ClientError> {
    let request = DeleteGroupsRequest {
        groups_names: vec![group.into()],
    };
    let mut coordinator = client.coordinator(group).await?;
    let response = client
        .call_coordinator(group, &mut coordinator, &request, |it| {
            it.results.first().map(|it| it.error_code)
        })
        .await?;
    for result in response
        .results
        .iter()
        .filter(|it| it.error_code != ErrorCode::GROUP_ID_NOT_FOUND)
    {
        ClientError::check(
            &format!("deleting share group {group}"),
            result.error_code,
            None,
        )?;
    }
    let set = group_configs(client, group)
        .await?
        .into_iter()
        .filter(|it| it.1.1);
    alter_group_configs(
        client,
        group,
        set.map(|it| config_change(&it.0, None)).collect(),
    )
    .await
}

fn lock_name(group: &str) -> String {
    format!("change:{group}")
}
