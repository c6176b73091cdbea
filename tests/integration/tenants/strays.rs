//! A tenant's admin sends generated requests of every API and version, which name the resources of
//! two neighbors in every field.

use std::collections::BTreeSet;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::compression::Compression;
use ottla_protocol::primitive::{DecodeError, Source, WireContext};
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_protocol::value::{Records, Text};
use ottla_protocol::wire::{Message, Request};
use ottla_state::access::Quota;

use super::*;
use crate::codec::every::{Visit, every_message};
use crate::codec::generator::Generator;
use crate::support::client::{batch, produce};

/// In everything that only a neighbor has. No request contains it.
const MARKER: &str = "marked";
const REQUESTS: u64 = 100;

/// What a tenant might guess or learn about its neighbors.
#[derive(Default)]
struct Guesses {
    names: Vec<String>,
    topics: Vec<TopicId>,
    numbers: Vec<i64>,
}

struct Guesser<'a>(Generator, &'a Guesses);

impl Guesser<'_> {
    fn pick<T: Clone>(&mut self, all: &[T]) -> Result<T, DecodeError> {
        Ok(all[self.0.below(all.len())].clone())
    }
}

impl Source for Guesser<'_> {
    fn i8(&mut self) -> Result<i8, DecodeError> {
        self.pick(&[0, 0, 1, 1, 2, 3, 4, 32])
    }

    // A Produce with `acks=0` has no response.
    fn i16(&mut self) -> Result<i16, DecodeError> {
        self.pick(&[-1, 1])
    }

    fn i32(&mut self) -> Result<i32, DecodeError> {
        self.pick(&[-1, 0, 0, 0, 1])
    }

    fn i64(&mut self) -> Result<i64, DecodeError> {
        self.pick(&self.1.numbers)
    }

    fn f64(&mut self) -> Result<f64, DecodeError> {
        Ok(1e9)
    }

    fn uuid(&mut self) -> Result<[u8; 16], DecodeError> {
        Ok(self.pick(&self.1.topics)?.0)
    }

    fn text(&mut self, at: WireContext) -> Result<Option<Text>, DecodeError> {
        let name = self.pick(&self.1.names)?;
        Ok(self.present(at)?.then(|| name.into()))
    }

    fn records(&mut self, _: WireContext) -> Result<Option<Records>, DecodeError> {
        Ok(Some(batch(1, 1, 1).into()))
    }

    fn count(&mut self, at: WireContext, _: usize, _: usize) -> Result<Option<usize>, DecodeError> {
        let count = self.pick(&[0, 1, 1, 1, 2])?;
        Ok(self.present(at)?.then_some(count))
    }

    fn present(&mut self, at: WireContext) -> Result<bool, DecodeError> {
        self.0.present(at)
    }

    fn tags(
        &mut self,
        mut read: impl FnMut(&mut Self, u32) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        (0..8).try_for_each(|tag| match self.0.below(3) {
            0 => read(self, tag).map(drop),
            _ => Ok(()),
        })
    }
}

struct Stray {
    broker: SocketAddr,
    client: Client,
    guesses: Guesses,
    /// The APIs that revealed something, and what.
    leaks: BTreeSet<(&'static str, &'static str)>,
}

impl Visit for Stray {
    fn message<M: Message>(&mut self, _: i16) {}

    fn api<R: Request>(&mut self, version: i16) {
        if matches!(R::API, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
            return;
        }
        let at = WireContext {
            version,
            flexible: R::API.is_flexible(version),
            nullable: false,
        };
        for seed in 0..REQUESTS {
            let request = R::read(
                &mut Guesser(Generator::new::<R>(seed, version), &self.guesses),
                at,
            )
            .unwrap();
            let Some(response) = self.client.try_ask_in(version, &request) else {
                self.leaks.insert((R::NAME, "a withheld response"));
                self.client = user(self.broker, "ann@acme");
                continue;
            };
            let shown = format!(
                "{response:?}{}",
                String::from_utf8_lossy(&crate::codec::generator::body(&response, version))
            );
            // An admin may use all of her own names, so a denial shows that a name is another's.
            let signs = [
                MARKER,
                "@acme.",
                "TOPIC_AUTHORIZATION_FAILED",
                "GROUP_AUTHORIZATION_FAILED",
            ];
            // Only the description of her tenant has its prefix.
            let is_meant = |it| it == "@acme." && R::API == ApiKey::OttlaTenant;
            let found = signs
                .into_iter()
                .filter(|it| shown.contains(it) && !is_meant(*it));
            self.leaks.extend(found.map(|it| (R::NAME, it)));
        }
    }
}

fn fill(neighbor: &mut Client, prefix: &str, guesses: &mut Guesses) {
    for name in [MARKER, "orders"] {
        guesses.topics.push(neighbor.create_topic(name, 2));
        let mut records = BatchBuilder::new(Compression::None);
        records.push(&NewRecord {
            value: Some(MARKER.as_bytes()),
            ..Default::default()
        });
        neighbor.ask(&produce(name, 0, -1, records.build()));
        assert_eq!(commit(neighbor, name, MARKER), OK);
        guesses.numbers.push(begin(neighbor, name).producer_id);
    }
    add_user(neighbor, MARKER);
    allow(neighbor, MARKER, Read, Topic, "orders");
    assert_eq!(
        set_quota(neighbor, ("user", MARKER), Quota::FetchedBytes, Some(1e9)),
        OK
    );
    guesses.names.push(format!("{prefix}orders"));
}

/// Returns everything that a neighbor can see and that a stray request might change.
fn state_of(neighbor: &mut Client) -> String {
    let mut records = fetch("orders", 0);
    records.topics.extend(fetch(MARKER, 0).topics);
    let offsets = |group: &str| OffsetFetchRequest {
        group_id: group.into(),
        topics: None,
        ..Default::default()
    };
    let parts = [
        format!("{:?}", (topic_names(neighbor), count_acls(neighbor))),
        format!("{:?}", neighbor.ask_in(FETCH, &records).responses),
        format!(
            "{:?}",
            ["orders", MARKER].map(|it| neighbor.ask_in(7, &offsets(it)))
        ),
        format!(
            "{:?}",
            neighbor.ask(&ListGroupsRequest::default()).groups.len()
        ),
        format!("{:?}", neighbor.ask(&Identity::new("orders").describe())),
        format!(
            "{:?}",
            neighbor.ask(&DescribeClientQuotasRequest::default())
        ),
        format!(
            "{:?}",
            neighbor.ask(&DescribeUserScramCredentialsRequest { users: None })
        ),
    ];
    parts.join("\n")
}

fn leaks(flaws: Flaws) -> BTreeSet<(&'static str, &'static str)> {
    let site = Site::new();
    let server = site.builder(&[SASL]).flaws(flaws).start();
    let broker = server.address();
    let names = [
        "orders",
        "orders",
        "",
        "1",
        "*",
        ".*",
        "User:*",
        "user",
        "@default.00000000/orders",
    ];
    let mut guesses = Guesses {
        names: names.map(String::from).into(),
        topics: vec![TopicId::ZERO],
        numbers: vec![-2, -1, -1, 0, 0],
    };
    let mut neighbors = [(admin(broker), String::new()), tenant(broker, "beta")];
    neighbors
        .iter_mut()
        .for_each(|it| fill(&mut it.0, &it.1, &mut guesses));
    let before = neighbors.each_mut().map(|it| state_of(&mut it.0));

    let (mut client, _) = tenant(broker, "acme");
    guesses.topics.push(client.create_topic("orders", 2));
    let mut stray = Stray {
        broker,
        client,
        guesses,
        leaks: BTreeSet::new(),
    };
    every_message(&mut stray);
    assert_eq!(neighbors.each_mut().map(|it| state_of(&mut it.0)), before);
    stray.leaks
}

#[test]
fn no_request_reveals_or_changes_anything_of_another_tenant() {
    assert_eq!(leaks(Flaws::NONE), [].into());
}

#[test]
fn a_planted_leak_is_caught() {
    let found = leaks(Flaws::plant(Flaw::ForeignTopicIdResolved));
    assert!(
        found.iter().any(|it| it.0 == "MetadataRequest"),
        "{found:?}"
    );
}
