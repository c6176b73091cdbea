//! Tests the state that cluster version 15 stores (see `tests/golden/make --clients`).

use ottla_state::clients::{DelegationToken, TokenCredential};
use prost::Message as _;

use crate::apis::configs::{TOPIC, config};
use crate::apis::released::{WITH_CLIENTS, golden, open};
use crate::apis::transactions_kit::until;
use crate::support::share::GROUP;
use crate::support::streams;

const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;

#[test]
fn streams_groups_and_configs_are_read_from_a_checkpoint_and_from_the_log() {
    for released in WITH_CLIENTS {
        let server = open(&golden(released));
        let mut client = server.connect();
        for (stage, limit) in [
            ("checkpoint", "max.connections.per.ip"),
            ("log", "max.connection.creation.rate"),
        ] {
            let (group, input) = (format!("{stage}-app"), format!("{stage}-input"));
            for (resource, name, key, value) in [
                (BROKER, "", limit, "5000"),
                (TOPIC, &input, "max.decompressed.message.bytes", "5000"),
                (GROUP, &group, "streams.initial.rebalance.delay.ms", "0"),
                (CLIENT_METRICS, stage, "metrics", "org."),
            ] {
                assert_eq!(config(&mut client, resource, name, key).0, value, "{key}");
            }

            let describe = || client.ask(&streams::describe(&[&group])).groups.remove(0);
            let described = until(describe, |it| !it.error_code.is_error());
            assert_eq!(&*described.group_state, "Stable");
            let (member, subtopologies) = (
                &described.members[0],
                described.topology.unwrap().subtopologies,
            );
            assert_eq!(*subtopologies.unwrap()[0].source_topics[0], *input);
            assert_eq!(
                (&*member.member_id, &*member.process_id),
                ("thread", "process")
            );
            assert_eq!(member.assignment.active_tasks[0].partitions, [0, 1]);
            assert_eq!(member.target_assignment, member.assignment);
        }
    }
}

/// The golden directories have no SASL listener, and therefore no token.
#[test]
fn a_stored_delegation_token_is_read() {
    let stored = b"\x0a\x01i\x12\x01o\x1a\x01q\x22\x01r\x28\x01\x30\x02\x38\x03\x42\x01d\
                   \x4a\x08\x08\x01\x12\x01k\x1a\x01s\x50\x01";
    let token = DelegationToken {
        id: "i".to_owned(),
        owner: "o".to_owned(),
        requester: "q".to_owned(),
        renewers: vec!["r".to_owned()],
        issued: 1,
        expires: 2,
        expires_at_latest: 3,
        digest: b"d".to_vec(),
        credentials: vec![TokenCredential {
            hash: 1,
            stored_key: b"k".to_vec(),
            server_key: b"s".to_vec(),
        }],
        is_of_admin: true,
    };
    assert_eq!(DelegationToken::decode(&stored[..]), Ok(token));
}
