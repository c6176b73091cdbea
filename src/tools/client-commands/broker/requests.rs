//! The arguments and requests that broker configs and broker loggers share. Each broker answers
//! only for itself.

use std::collections::BTreeMap;

use ottla_admin_client::configs::config_change;
use ottla_cli_common::connect::{Connect, Failure, config};
use ottla_cli_common::notice;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_client::{Client, ClientError};
use ottla_config::lenient;
use ottla_notation::value;
use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult,
};
use ottla_protocol::messages::incremental_alter_configs::AlterConfigsResource;
use ottla_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

/// A name with its new value, or `None` to delete the value.
pub(super) type Change = (String, Option<String>);
/// The entries that each broker reported, by broker id.
pub(super) type Described = BTreeMap<i32, Vec<DescribeConfigsResourceResult>>;

/// The brokers that a command applies to.
#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// The id of one broker. Without it, the command applies to the whole cluster.
    #[arg(long, value_name = "BROKER", alias = "node-id", value_parser = value::number(0, i32::MAX))]
    pub(super) id: Option<i32>,
    #[command(flatten)]
    pub(super) connect: Connect,
}

impl Target {
    /// Connects, and returns the ids of the selected brokers that are online.
    pub(super) async fn connect(&self) -> Result<(Client, Vec<i32>), Failure> {
        self.select(self.connect.client().await?)
    }

    /// Like [`Target::connect`], with a client that is already connected.
    pub(super) fn select(&self, client: Client) -> Result<(Client, Vec<i32>), Failure> {
        let online: Vec<i32> = client.brokers().keys().copied().collect();
        match self.id {
            None => Ok((client, online)),
            Some(id) if online.contains(&id) => Ok((client, vec![id])),
            Some(id) => Err(Failure::NotFound(format!(
                "broker {id} is offline or does not exist: the online brokers are {}",
                id_list(&online)
            ))),
        }
    }
}

pub(super) fn id_list(ids: &[i32]) -> String {
    let ids: Vec<_> = ids.iter().map(i32::to_string).collect();
    ids.join(",")
}

/// Formats the brokers that a table row applies to, out of the `total` that responded.
pub(super) fn brokers_cell(ids: &[i32], total: usize) -> String {
    match ids.len() {
        0 => "none".to_owned(),
        count if count == total && total > 1 => "all".to_owned(),
        _ => id_list(ids),
    }
}

/// Parses one word of `KEY=VALUE...` or `KEY VALUE`.
pub(super) fn word(text: &str) -> Result<String, String> {
    Ok(lenient::unquoted(text).to_owned())
}

/// Pairs words of the form `KEY=VALUE...`, or the two words `KEY VALUE` that rpk takes.
pub(super) fn pairs(words: &[String], form: &str) -> Result<Vec<(String, String)>, Failure> {
    let pair = |text: &str| {
        config(text).map_err(|why| match text.split_once('=') {
            Some((key, _)) if !key.is_empty() => Failure::Usage(why),
            _ => Failure::Usage(format!("expected {form}, but got {text}")),
        })
    };
    match words {
        [key, value] if !key.contains('=') => Ok(vec![pair(&format!("{key}={value}"))?]),
        _ => words.iter().map(|it| pair(it)).collect(),
    }
}

/// Describes each broker's resource of this type. Fails only if no broker responds with one.
pub(super) async fn describe(
    client: &mut Client,
    resource_type: i8,
    brokers: &[i32],
) -> Result<Described, Failure> {
    let request = |id: &i32| {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type,
                resource_name: id.to_string().into(),
                configuration_keys: None,
            }],
            include_synonyms: true,
            include_documentation: true,
        };
        (*id, request)
    };
    let requests = brokers.iter().map(request).collect();

    let (mut described, mut errors) = (Described::new(), Vec::new());
    for (id, response) in client.call_each(requests, client.timeout()).await {
        match response.map(|it| it.results.into_iter().next().unwrap_or_default()) {
            Ok(result) if result.error_code.is_error() => errors.push(ClientError::Refused {
                what: format!("describing broker {id}"),
                code: result.error_code,
                message: result.error_message.map(|it| it.to_string()),
            }),
            Ok(result) => drop(described.insert(id, result.configs)),
            Err(error) => errors.push(error),
        }
    }
    if described.is_empty() {
        return Err(match errors.pop() {
            Some(error) => error.into(),
            None => Failure::Unavailable("the cluster lists no brokers".to_owned()),
        });
    }
    for error in errors {
        notice!("ottla: the result is incomplete: {error}");
    }
    Ok(described)
}

/// Changes the resource of one broker, or the cluster-wide default if `broker` is `None`.
pub(super) async fn alter(
    client: &mut Client,
    (resource_type, broker): (i8, Option<i32>),
    changes: &[Change],
    validate_only: bool,
) -> Result<(), Failure> {
    let config = |(name, value): &Change| config_change(name, value.as_deref());
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type,
            resource_name: broker.map(|id| id.to_string()).unwrap_or_default().into(),
            configs: changes.iter().map(config).collect(),
        }],
        validate_only,
    };
    let (response, what) = match broker {
        Some(id) => (
            client.call_broker(id, &request).await?,
            format!("broker {id}"),
        ),
        None => (
            client.call_controller(&request).await?,
            "the cluster default".to_owned(),
        ),
    };
    let results = response.responses.iter();
    let outcomes =
        results.map(|it| Outcome::new(&what, it.error_code, it.error_message.as_deref()));
    check("altering", &outcomes.collect::<Vec<_>>())
}
