//! The steps that `ottla apply` and `ottla migrate copy` take: how they are shown, validated and
//! carried out.

mod action;
mod definition;
pub(crate) mod quotas;

use ottla_base::printable::shown;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError};
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_state::topic_config::Values;
use serde_json::{Value, json};

pub(crate) use self::action::Action;
pub(crate) use self::definition::{Answer, Definition, create_topics};
use crate::migrate::describe_acl;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Create,
    Change,
    Delete,
    /// Sets a password that could not be compared, which is no drift.
    Refresh,
    Refuse,
}

impl Verb {
    const fn sign_and_name(self) -> (char, &'static str) {
        match self {
            Self::Create => ('+', "create"),
            Self::Change => ('~', "change"),
            Self::Delete => ('-', "delete"),
            Self::Refresh => ('?', "refresh"),
            Self::Refuse => ('!', "refuse"),
        }
    }
}

/// A topic as it should be. The brokers choose what is `None`.
pub(crate) struct Topic {
    pub(crate) partitions: Option<i32>,
    pub(crate) replication_factor: Option<i16>,
    pub(crate) configs: Values,
}

struct Step {
    verb: Verb,
    /// Such as `topic orders`.
    object: String,
    detail: String,
    action: Option<Action>,
}

#[derive(Default)]
pub(crate) struct Plan {
    steps: Vec<Step>,
    /// What is lost, as phrases that follow "this will".
    pub(crate) losses: Vec<String>,
}

impl Plan {
    pub(crate) fn add(&mut self, verb: Verb, object: &str, detail: String, action: Action) {
        let (object, action) = (object.to_owned(), Some(action));
        self.steps.push(Step {
            verb,
            object,
            detail,
            action,
        });
    }

    pub(crate) fn create_topic(&mut self, name: &str, topic: &Topic) {
        let mut details = Vec::from_iter(topic.partitions.map(|it| format!("partitions {it}")));
        details.extend(
            topic
                .replication_factor
                .map(|it| format!("replication_factor {it}")),
        );
        details.extend(
            topic
                .configs
                .iter()
                .map(|(key, value)| format!("{key} {value}")),
        );
        let configs = topic
            .configs
            .iter()
            .map(|(key, value)| CreatableTopicConfig {
                name: key.as_str().into(),
                value: Some(value.as_str().into()),
            });
        let topic = Definition::Topic(CreatableTopic {
            name: name.into(),
            num_partitions: topic.partitions.unwrap_or(-1),
            replication_factor: topic.replication_factor.unwrap_or(-1),
            assignments: Vec::new(),
            configs: configs.collect(),
        });
        self.add(
            Verb::Create,
            &format!("topic {name}"),
            details.join(", "),
            Action::Define(topic),
        );
    }

    pub(crate) fn create_acl(&mut self, acl: AclCreation) {
        let object = format!("ACL {}", describe_acl(&acl));
        self.add(
            Verb::Create,
            &object,
            String::new(),
            Action::Define(Definition::Acl(acl)),
        );
    }

    pub(crate) fn refuse(&mut self, object: &str, detail: String) {
        let (verb, object) = (Verb::Refuse, object.to_owned());
        self.steps.push(Step {
            verb,
            object,
            detail,
            action: None,
        });
    }

    pub(crate) fn creates(&self, object: &str) -> bool {
        self.steps
            .iter()
            .any(|it| it.verb == Verb::Create && it.object == object)
    }

    pub(crate) fn deletes(&self, object: &str) -> bool {
        self.steps
            .iter()
            .any(|it| it.verb == Verb::Delete && it.object == object)
    }

    fn count(&self, verb: Verb) -> usize {
        self.steps.iter().filter(|it| it.verb == verb).count()
    }

    pub(crate) fn has_refusals(&self) -> bool {
        self.count(Verb::Refuse) > 0
    }

    pub(crate) fn has_drift(&self) -> bool {
        self.steps.len() > self.count(Verb::Refresh)
    }

    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for Step {
            verb,
            object,
            detail,
            ..
        } in &self.steps
        {
            let (sign, colon) = (
                verb.sign_and_name().0,
                if detail.is_empty() { "" } else { ": " },
            );
            text += &format!("{sign} {}{colon}{}\n", shown(object), shown(detail));
        }
        let [create, change, delete] =
            [Verb::Create, Verb::Change, Verb::Delete].map(|it| self.count(it));
        text + &match self.has_drift() {
            true if self.has_refusals() => {
                format!("\nPlan: {} refused.\n", self.count(Verb::Refuse))
            }
            true => {
                format!("\nPlan: {create} to create, {change} to change, {delete} to delete.\n")
            }
            false => "No differences.\n".to_owned(),
        }
    }

    pub(crate) fn json(&self, dry_run: bool) -> Value {
        let steps = self.steps.iter().map(|it| {
            json!({"action": it.verb.sign_and_name().1, "object": it.object, "detail": it.detail})
        });
        json!({"dry_run": dry_run, "steps": Vec::from_iter(steps), "losses": self.losses})
    }

    /// Marks the steps as refused that the brokers would reject, so that a mistake changes nothing.
    pub(crate) async fn validate(&mut self, client: &mut Client) -> Result<(), ClientError> {
        for step in &mut self.steps {
            let Some(action) = &step.action else { continue };
            match Box::pin(action.run(client, true)).await {
                Err(Failure::Client(ClientError::Refused { code, message, .. })) => {
                    (step.verb, step.detail) = (Verb::Refuse, message.unwrap_or(code.to_string()));
                }
                Err(Failure::Client(error)) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends every definition, many in one request, and reports each answer. A refusal does not stop
    /// the others.
    pub(crate) async fn define_all(
        &self,
        client: &mut Client,
        validate_only: bool,
        report: &mut dyn FnMut(Answer),
    ) -> Result<(), ClientError> {
        let definitions = self.steps.iter().filter_map(|step| match &step.action {
            Some(Action::Define(definition)) => Some(definition),
            _ => None,
        });
        definition::send(client, &Vec::from_iter(definitions), validate_only, report).await
    }

    /// Stops at the first failure. Another run then plans what is left.
    pub(crate) async fn carry_out(&self, client: &mut Client) -> Result<(), Failure> {
        let actions = (self.steps.iter()).filter_map(|it| Some((it.action.as_ref()?, &it.object)));
        let mut actions = Vec::from_iter(actions);
        actions.sort_by_key(|(action, _)| action.turn());
        for (done, (action, object)) in actions.iter().enumerate() {
            Box::pin(action.run(client, false)).await.inspect_err(|_| {
                let (all, object) = (actions.len(), shown(object));
                notice!("ottla: {done} of {all} steps were done, and {object} failed");
            })?;
        }
        Ok(())
    }
}
