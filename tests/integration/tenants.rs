//! Tests that a tenant's clients see a cluster of their own, and nothing else.

mod strays;

use std::net::SocketAddr;

use ottla_admin_client::tenants::credentials;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::*;
use ottla_protocol::messages::tenant::{TenantFigure, action};
use ottla_protocol::messages::*;
use ottla_state::access::Operation::{Read, Write};
use ottla_state::access::ResourceType::Topic;

use crate::security::kit::{admin, bearer, password, plain, until, user};
use crate::security::requests::*;
use crate::security::site::{SASL, Site, token};
use crate::support::client::{Client, topic};
use crate::support::transactional::Identity;

fn change(
    operator: &mut Client,
    action: i8,
    name: &str,
    limits: &[(&str, i64)],
) -> OttlaTenantResponse {
    let figure = |it: &(&str, i64)| TenantFigure {
        name: it.0.into(),
        value: it.1,
    };
    operator.ask(&OttlaTenantRequest {
        action,
        name: name.into(),
        added_admins: vec!["ann".into()],
        credentials: credentials("ann", &password(&format!("ann@{name}"))).collect(),
        limits: limits.iter().map(figure).collect(),
        ..Default::default()
    })
}

/// Creates a tenant, and returns a connection of its admin and the prefix of its stored names.
pub fn tenant(broker: SocketAddr, name: &str) -> (Client, String) {
    let response = change(&mut admin(broker), action::CREATE, name, &[]);
    assert_eq!(response.error_code, OK, "{response:?}");
    (
        user(broker, &format!("ann@{name}")),
        response.tenants[0].namespace.to_string(),
    )
}

pub fn topic_names(client: &mut Client) -> Vec<String> {
    let topics = client
        .ask(&MetadataRequest {
            topics: None,
            ..Default::default()
        })
        .topics;
    let names = topics
        .into_iter()
        .filter(|it| !it.is_internal)
        .filter_map(|it| it.name);
    names.map(|it| it.to_string()).collect()
}

/// Returns the outcome of a request that makes a new group.
fn commit(client: &mut Client, group: &str, topic: &str) -> ErrorCode {
    use offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset: 1,
        committed_metadata: Some(group.into()),
        ..Default::default()
    }];
    let topics = vec![OffsetCommitRequestTopic {
        name: topic.into(),
        partitions,
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: group.into(),
        topics,
        ..Default::default()
    };
    let find = FindCoordinatorRequest {
        coordinator_keys: vec![group.into()],
        ..Default::default()
    };
    until("the group has a coordinator", || {
        client.ask(&find);
        Some(client.ask_in(9, &request).topics[0].partitions[0].error_code)
            .filter(|it| !it.is_retriable())
    })
}

pub fn begin(client: &mut Client, id: &str) -> InitProducerIdResponse {
    let producer = Identity::new(id);
    until("the id has a coordinator", || {
        client.ask(&producer.find_coordinator());
        Some(client.ask(&producer.init())).filter(|it| !it.error_code.is_retriable())
    })
}

#[test]
fn tenants_use_the_same_names_without_meeting() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let address = broker.address();
    let mut all = [
        admin(address),
        tenant(address, "acme").0,
        tenant(address, "beta").0,
    ];
    for (count, client) in (1..).zip(&mut all) {
        assert_eq!(topic_names(client), [""; 0]);
        client.create_topic("orders", count);
        assert_eq!(client.produce("orders", 0, count.into(), 1), 0);
        assert_eq!(
            begin(client, "payments").producer_epoch,
            0,
            "no producer is fenced"
        );
        assert_eq!(commit(client, "readers", "orders"), OK);
        assert_eq!(count_acls(client), 0);
        allow(client, "bob", Read, Topic, "*");
    }
    for client in &mut all {
        assert_eq!(topic_names(client), ["orders"]);
        assert_eq!(client.ask(&ListGroupsRequest::default()).groups.len(), 1);
        let ids = client
            .ask(&ListTransactionsRequest::default())
            .transaction_states;
        assert_eq!(
            Vec::from_iter(ids.iter().map(|it| &*it.transactional_id)),
            ["payments"]
        );
    }
}

#[test]
fn a_token_or_a_certificate_selects_the_tenant_as_a_password_does() {
    let site = Site::new();
    let file = "[kafka]\nlisten = \"127.0.0.1:0\"\n[[kafka.listener]]\nlisten = \"127.0.0.1:0\"\nprotocol = \"SSL\"\nclient_certificates = \"required\"";
    let broker = crate::security::site::builder_of(
        site.config(file, &[SASL, ("TLS_PRINCIPAL_RULES", "RULE:^CN=(.*)$/$1/")]),
    )
    .start();
    let (mut ann, _) = tenant(broker.address(), "acme");
    ann.create_topic("hers", 1);
    admin(broker.address()).create_topic("other", 1);

    let mut by_token = broker.connect();
    bearer(&mut by_token, &token("ann@acme")).unwrap();
    let secured = SocketAddr::from((
        [127, 0, 0, 1],
        broker.context().listeners[1].advertised.port,
    ));
    let mut by_certificate = site.connect(secured, Some(&site.client_certificate("ann@acme")));
    assert_eq!(
        [&mut by_token, &mut by_certificate].map(topic_names),
        [["hers"]; 2]
    );
}

#[test]
fn acls_apply_to_the_users_of_their_own_tenant() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let (mut operator, (mut ann, _)) = (admin(broker.address()), tenant(broker.address(), "acme"));
    ann.create_topic("orders", 1);
    assert_eq!(
        set_password(
            &mut ann,
            "bob",
            ottla_state::access::ScramHash::Sha256,
            &password("bob@acme")
        ),
        OK
    );
    allow(&mut operator, "*", Write, Topic, "*");

    let mut bob = user(broker.address(), "bob@acme");
    assert_eq!(
        bob.try_produce("orders", 0, 1, 1),
        Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    );
    allow(&mut ann, "bob", Write, Topic, "orders");
    assert_eq!(bob.try_produce("orders", 0, 1, 1), Ok(0));
    assert!(plain(&mut broker.connect(), "bob", &password("bob@acme")).is_err());
}

#[test]
fn an_admin_cannot_change_the_cluster_or_a_tenant() {
    const DENIED: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let (mut ann, _) = tenant(broker.address(), "acme");
    assert!(!is_unrestricted(&mut ann));
    assert_eq!(
        change(&mut ann, action::ALTER, "acme", &[("partitions", -1)]).error_code,
        DENIED
    );
    assert_eq!(
        change(&mut ann, action::CREATE, "more", &[]).error_code,
        DENIED
    );
    for target in ["", "1"] {
        assert_eq!(
            set_broker_config(&mut ann, target, "log.retention.ms", "1000"),
            DENIED
        );
    }
}

#[test]
fn limits_are_refused_by_name_until_they_are_raised() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let (mut operator, (mut ann, _)) = (admin(broker.address()), tenant(broker.address(), "acme"));
    let mut set = |limits: &[_]| {
        assert_eq!(
            change(&mut operator, action::ALTER, "acme", limits).error_code,
            OK
        )
    };
    set(&[
        ("partitions", 3),
        ("groups", 1),
        ("transactional-ids", 1),
        ("connections", 1),
        ("storage", 10_000),
    ]);

    ann.create_topic("orders", 2);
    let more = CreateTopicsRequest {
        topics: vec![topic("more", 2)],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let CreatableTopicResult {
        error_code,
        error_message,
        ..
    } = ann.ask(&more).topics.remove(0);
    assert_eq!(error_code, ErrorCode::POLICY_VIOLATION);
    assert!(error_message.unwrap().contains("limited to 3 partitions"));
    assert_eq!(
        ["one", "two", "one"].map(|it| commit(&mut ann, it, "orders") == OK),
        [true, false, true]
    );
    assert_eq!(
        ["one", "two", "one"].map(|it| begin(&mut ann, it).error_code == OK),
        [true, false, true]
    );
    let refusal = plain(&mut broker.connect(), "ann@acme", &password("ann@acme")).unwrap_err();
    assert!(refusal.contains("--connections"), "{refusal}");
    let refusal = until("the storage is full", || {
        ann.try_produce("orders", 0, 1, 4_000).err()
    });
    assert_eq!(refusal, ErrorCode::POLICY_VIOLATION);

    set(&[("partitions", 4), ("groups", -1), ("storage", -1)]);
    assert_eq!(ann.ask(&more).topics[0].error_code, OK);
    assert_eq!(commit(&mut ann, "two", "orders"), OK);
    ann.produce("orders", 0, 1, 4_000);
}

#[test]
fn a_new_tenant_inherits_nothing_from_a_deleted_one_of_its_name() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let (mut operator, (mut old, _)) = (admin(broker.address()), tenant(broker.address(), "acme"));
    old.create_topic("orders", 1);
    assert_eq!(commit(&mut old, "readers", "orders"), OK);
    begin(&mut old, "payments");
    add_user(&mut old, "bob");
    allow(&mut old, "bob", Read, Topic, "*");

    assert_eq!(
        change(&mut operator, action::DELETE, "acme", &[]).error_code,
        OK
    );
    assert!(
        bearer(&mut broker.connect(), &token("ann@acme")).is_err(),
        "she is not in the default tenant now"
    );
    crate::security::kit::assert_closed(&mut old);
    let (mut new, _) = tenant(broker.address(), "acme");
    assert_eq!((topic_names(&mut new).len(), count_acls(&mut new)), (0, 0));
    assert_eq!(new.ask(&ListGroupsRequest::default()).groups, []);
    assert_eq!(begin(&mut new, "payments").producer_epoch, 0);
    assert!(plain(&mut broker.connect(), "bob@acme", &password("bob")).is_err());
}

#[test]
fn a_name_of_the_stored_form_is_an_ordinary_name() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let (mut operator, (mut ann, prefix)) =
        (admin(broker.address()), tenant(broker.address(), "acme"));
    ann.create_topic("orders", 1);
    operator.create_topic("orders", 1);
    assert!(
        operator
            .try_produce(&format!("{prefix}orders"), 0, 1, 1)
            .is_err()
    );
    assert_eq!(
        commit(&mut operator, &format!("{prefix}readers"), "orders"),
        OK
    );
    assert_eq!(
        *operator.ask(&ListGroupsRequest::default()).groups[0].group_id,
        format!("{prefix}readers")
    );
    assert_eq!(ann.ask(&ListGroupsRequest::default()).groups, []);
}
