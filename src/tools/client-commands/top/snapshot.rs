//! The cluster's activity at one moment, sorted for `ottla top`.

use ottla_admin_client::activity::{
    self, ClientActivity, ClusterActivity, GroupActivity, TopicActivity, Traffic,
};
use ottla_admin_client::amqp::{self, AmqpClients};
use ottla_cli_common::connect::Failure;
use ottla_client::Client;
use ottla_notation::times::format_time;
use ottla_notation::units::now_ms;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::amqp::AmqpLink;
use ottla_state::metadata::names::is_internal;
use serde_json::{Value, json};

use super::layout::Table;
use crate::figures::{self, or_unknown};

pub(super) struct Snapshot {
    time_ms: i64,
    brokers: usize,
    missing_brokers: Vec<i32>,
    /// The sum over all topics, including those that are not shown.
    total: Traffic,
    topics: Vec<(String, TopicActivity)>,
    clients: Option<Vec<ClientActivity>>,
    groups: Vec<(String, GroupActivity)>,
    has_all_groups: bool,
    /// Only users who may describe the cluster see them.
    amqp: Option<AmqpClients>,
}

impl Snapshot {
    pub(super) async fn fetch(client: &mut Client, with_internal: bool) -> Result<Self, Failure> {
        let activity = Box::pin(activity::cluster(client)).await?;
        if activity.topics.has_rates {
            let amqp = Box::pin(amqp::clients(client, &activity.missing_brokers))
                .await
                .ok();
            return Ok(Self {
                amqp,
                ..Self::new(activity, client.brokers().len(), with_internal)
            });
        }
        let supported = client.any().await?.version(ApiKey::OttlaDescribeActivity);
        Err(match supported {
            Ok(_) => Failure::Unavailable(
                "no broker responded at its advertised address; run `ottla doctor`".to_owned(),
            ),
            Err(_) => Failure::Rejected(
                "these brokers do not report rates, because they are not Ottla brokers; `ottla \
                 topic list` shows sizes, and `ottla group describe` shows lag"
                    .to_owned(),
            ),
        })
    }

    fn new(activity: ClusterActivity, brokers: usize, with_internal: bool) -> Self {
        let mut topics: Vec<_> = activity.topics.topics.into_iter().collect();
        let mut total = Traffic::default();
        topics.iter().for_each(|(_, topic)| total += topic.traffic);

        // The sorts are stable, so rows with equal figures stay in name order.
        topics.retain(|(name, _)| with_internal || !is_internal(name));
        topics.sort_by(|(_, a), (_, b)| {
            let by_traffic = b.traffic.bytes().total_cmp(&a.traffic.bytes());
            by_traffic.then(b.size_bytes.cmp(&a.size_bytes))
        });
        let mut clients = activity.clients;
        if let Some(clients) = &mut clients {
            clients.sort_by(|a, b| b.traffic.bytes().total_cmp(&a.traffic.bytes()));
        }
        let mut groups: Vec<_> = activity.groups.into_iter().collect();
        let rate = |group: &GroupActivity| group.consumed_records.unwrap_or(0.0);
        groups.sort_by(|(_, a), (_, b)| b.lag.cmp(&a.lag).then(rate(b).total_cmp(&rate(a))));

        Self {
            time_ms: now_ms(),
            brokers,
            missing_brokers: activity.missing_brokers,
            total,
            topics,
            clients,
            groups,
            has_all_groups: activity.has_all_groups,
            amqp: None,
        }
    }

    /// Returns the lines above the tables.
    pub(super) fn summary(&self) -> Vec<String> {
        let counted = |number: usize, noun: &str| match number {
            1 => format!("1 {noun}"),
            _ => format!("{number} {noun}s"),
        };
        let total = &self.total;
        let mut lines = vec![
            format!(
                "{} UTC   {}, {}, {}",
                format_time(self.time_ms / 1000 * 1000).trim_end_matches(".000"),
                counted(self.brokers, "broker"),
                counted(self.topics.len(), "topic"),
                counted(self.groups.len(), "group"),
            ),
            format!(
                "In: {}   Out: {}",
                figures::throughput(total.produced_records, total.produced_bytes),
                figures::throughput(total.fetched_records, total.fetched_bytes),
            ),
        ];
        if let Some(amqp) = self.amqp.as_ref().filter(|it| it.connections > 0) {
            let counts = [
                (amqp.connections, "connection"),
                (amqp.producers, "producer"),
                (amqp.consumers, "consumer"),
            ];
            lines.push(format!(
                "AMQP: {}",
                counts.map(|it| counted(it.0, it.1)).join(", ")
            ));
        }
        if !self.missing_brokers.is_empty() {
            let ids: Vec<_> = self.missing_brokers.iter().map(i32::to_string).collect();
            let ids = ids.join(", ");
            lines.push(format!("Incomplete: no figures from broker {ids}"));
        }
        if !self.has_all_groups {
            lines.push("Incomplete: the lag of some groups has not been sampled".to_owned());
        }
        lines
    }

    /// Returns the tables of topics, clients, groups and any AMQP links, each with at most `limit` rows.
    pub(super) fn tables(&self, limit: usize) -> Vec<Table> {
        let clients = self.clients.as_deref().unwrap_or_default();
        let mut tables = vec![
            Table {
                header: &[
                    "TOPIC",
                    "MSG-IN",
                    "BYTES-IN",
                    "MSG-OUT",
                    "BYTES-OUT",
                    "SIZE",
                    "LAG",
                ],
                name_columns: 1,
                rows: self.topics.iter().take(limit).map(topic_row).collect(),
                total_rows: self.topics.len(),
                if_empty: "No topics.",
            },
            Table {
                header: &[
                    "CLIENT",
                    "PRINCIPAL",
                    "MSG-IN",
                    "BYTES-IN",
                    "MSG-OUT",
                    "BYTES-OUT",
                ],
                name_columns: 2,
                rows: clients.iter().take(limit).map(client_row).collect(),
                total_rows: clients.len(),
                if_empty: match self.clients {
                    Some(_) => "No client is producing or consuming.",
                    None => "Clients are shown only to users who may describe the cluster.",
                },
            },
            Table {
                header: &["GROUP", "TOPICS", "CONSUMED", "LAG"],
                name_columns: 2,
                rows: self.groups.iter().take(limit).map(group_row).collect(),
                total_rows: self.groups.len(),
                if_empty: "No consumer group has committed offsets.",
            },
        ];
        tables.extend(
            self.amqp
                .iter()
                .filter(|it| !it.links.is_empty())
                .map(|amqp| Table {
                    header: &["AMQP-CLIENT", "ROLE", "ADDRESS", "MESSAGES", "UNSETTLED"],
                    name_columns: 3,
                    rows: amqp.links.iter().take(limit).map(link_row).collect(),
                    total_rows: amqp.producers + amqp.consumers,
                    if_empty: "",
                }),
        );
        tables
    }

    pub(super) fn json(&self, limit: usize) -> Value {
        let topics = self.topics.iter().take(limit).map(|(name, topic)| {
            let whole = Some(topic).filter(|it| !it.is_partial);
            let object = json!({
                "topic": name,
                "messages": whole.map(|it| it.messages),
                "size_bytes": whole.map(|it| it.size_bytes),
                "lag": topic.lag,
            });
            figures::with_rates(object, Some(topic.traffic))
        });
        let client = |client: &ClientActivity| {
            let object = json!({
                "client_id": client.client_id,
                "principal": client.principal,
                "connections": client.connections,
            });
            figures::with_rates(object, Some(client.traffic))
        };
        let clients = self.clients.as_ref();
        let clients = clients.map(|it| it.iter().take(limit).map(client).collect::<Vec<_>>());
        let groups = self.groups.iter().take(limit).map(|(id, group)| {
            json!({
                "group": id,
                "topics": group.topics,
                "lag": group.lag,
                "consumed_records_per_second": group.consumed_records.map(figures::rounded),
            })
        });
        json!({
            "time_ms": self.time_ms,
            "missing_brokers": self.missing_brokers,
            "total": figures::with_rates(json!({}), Some(self.total)),
            "topics": topics.collect::<Vec<_>>(),
            "clients": clients,
            "groups": groups.collect::<Vec<_>>(),
            "has_all_groups": self.has_all_groups,
            "amqp": self.amqp.as_ref().map(|it| amqp_json(it, limit)),
        })
    }
}

fn rate_cells(traffic: &Traffic) -> [String; 4] {
    [
        figures::message_rate(traffic.produced_records),
        figures::byte_rate(traffic.produced_bytes),
        figures::message_rate(traffic.fetched_records),
        figures::byte_rate(traffic.fetched_bytes),
    ]
}

fn topic_row((name, topic): &(String, TopicActivity)) -> Vec<String> {
    let size = (!topic.is_partial).then(|| figures::size(topic.size_bytes));
    let mut row = vec![name.clone()];
    row.extend(rate_cells(&topic.traffic));
    row.extend([size, topic.lag.map(figures::count)].map(or_unknown));
    row
}

fn client_row(client: &ClientActivity) -> Vec<String> {
    let client_id = Some(client.client_id.clone()).filter(|id| !id.is_empty());
    let mut row = vec![or_unknown(client_id), client.principal.clone()];
    row.extend(rate_cells(&client.traffic));
    row
}

fn group_row((id, group): &(String, GroupActivity)) -> Vec<String> {
    let topics = match group.topics.as_slice() {
        [first, others @ ..] if others.len() > 2 => format!("{first},+{}", others.len()),
        topics => topics.join(","),
    };
    let rate = or_unknown(group.consumed_records.map(figures::message_rate));
    vec![id.clone(), topics, rate, figures::count(group.lag)]
}

fn link_row((_, link): &(i32, AmqpLink)) -> Vec<String> {
    let address = or_unknown(Some(link.address.to_string()).filter(|it| !it.is_empty()));
    let [messages, unsettled] =
        [link.messages, link.unsettled].map(|it| figures::count(it.unsigned_abs()));
    vec![
        link.container_id.to_string(),
        amqp::role(link).to_owned(),
        address,
        messages,
        unsettled,
    ]
}

fn amqp_json(clients: &AmqpClients, limit: usize) -> Value {
    let links = clients.links.iter().take(limit).map(|(broker, link)| {
        json!({
            "broker": broker,
            "container_id": &*link.container_id,
            "user": &*link.user,
            "host": &*link.client_host,
            "role": amqp::role(link),
            "address": &*link.address,
            "messages": link.messages,
            "unsettled": link.unsettled,
        })
    });
    json!({
        "connections": clients.connections,
        "producers": clients.producers,
        "consumers": clients.consumers,
        "links": links.collect::<Vec<_>>(),
        "missing_brokers": clients.missing_brokers,
    })
}
