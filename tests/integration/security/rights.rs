//! Tests ACLs and enabling them: large numbers of ACLs, invalid names, restarts, and a cluster from
//! the first release.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::delete_acls::DeleteAclsFilter;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteAclsRequest,
    DescribeClientQuotasRequest, DescribeConfigsRequest, FetchRequest, FindCoordinatorRequest,
    OttlaDeclareBrokerLostRequest,
};
use ottla_state::access::Operation::{Alter, AlterConfigs, DescribeConfigs, Read, Write};
use ottla_state::access::ResourceType::{Cluster, Group, Topic};
use ottla_state::access::{CLUSTER_NAME, Pattern, Permission, Quota, ScramHash};
use ottla_state::metadata::configs::DRAIN;
use rustix::process::{Pid, Signal, kill_process};

use crate::security::kit::{admin, password, plain, until, user};
use crate::security::requests::{
    ANY, FETCH, OK, acl, add_user, allow, count_acls, create_acls, delete_user, enforce, fetch,
    is_unrestricted, set_broker_config, set_config, set_password, set_quota,
};
use crate::security::site::{NO_ADMIN, SASL, Site, builder_of, first_release};
use crate::support::client::Client;

const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

#[test]
fn authorization_is_correct_with_ten_thousand_acls() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    let prefixed = |name: &str| AclCreation {
        resource_pattern_type: Pattern::Prefixed.code(),
        ..acl("ann", Write, Topic, name)
    };
    let many = |count| {
        (0..count)
            .map(|number| prefixed(&format!("team-{number}.")))
            .collect()
    };
    assert_eq!(
        create_acls(&mut admin, many(10_001)),
        [ErrorCode::POLICY_VIOLATION; 10_001]
    );
    assert_eq!(create_acls(&mut admin, many(10_000)), [OK; 10_000]);
    let deny = |name, host: &str| AclCreation {
        permission_type: Permission::Deny.code(),
        host: host.into(),
        ..acl("*", Write, Topic, name)
    };
    assert_eq!(
        create_acls(
            &mut admin,
            vec![
                deny("team-7.here", "127.0.0.0/8"),
                deny("team-7.far", "10.0.0.0/8")
            ]
        ),
        [OK; 2]
    );
    assert_eq!(count_acls(&mut admin), 10_002);

    let mut ann = user(broker.address(), "ann");
    let topics = [
        ("team-9999.a", Ok(0)),
        ("team-10000.a", Err(DENIED)),
        ("team-7.far", Ok(0)),
        ("team-7.here", Err(DENIED)),
    ];
    for (topic, outcome) in topics {
        admin.create_topic(topic, 1);
        assert_eq!(ann.try_produce(topic, 0, 1, 1), outcome, "{topic}");
    }
    let filters = vec![DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some("User:ann".into()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }];
    assert_eq!(
        admin.ask(&DeleteAclsRequest { filters }).filter_results[0]
            .matching_acls
            .len(),
        10_000
    );
    assert_eq!(
        ann.try_produce("team-9999.a", 0, 1, 1),
        Err(DENIED),
        "also on a connection that was open"
    );
}

#[test]
fn overlong_names_and_names_with_control_characters_are_rejected() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    for name in [
        "ann\nbob",
        "ann\0",
        "\x1b[2J",
        "\u{85}",
        &"\x01".repeat(1024),
        &"a".repeat(32_000),
    ] {
        let host = AclCreation {
            host: name.into(),
            ..acl("ann", Read, Topic, "t")
        };
        let acls = vec![
            acl(name, Read, Topic, "t"),
            acl("ann", Read, Group, name),
            host,
        ];
        assert_eq!(
            create_acls(&mut admin, acls),
            [ErrorCode::INVALID_REQUEST; 3]
        );
        assert_eq!(
            set_password(&mut admin, name, ScramHash::Sha256, "x"),
            ErrorCode::UNACCEPTABLE_CREDENTIAL
        );
        assert_eq!(
            set_quota(
                &mut admin,
                ("client-id", name),
                Quota::FetchedBytes,
                Some(1.0)
            ),
            ErrorCode::INVALID_REQUEST
        );
    }
    assert_eq!(count_acls(&mut admin), 0);
}

#[test]
fn a_password_does_not_allow_acl_enforcement_if_only_kerberos_is_offered() {
    let site = Site::new();
    // One AES-128 key of kafka/h@R.
    let entry = format!(
        "\0\x02\0\x01R\0\x05kafka\0\x01h{}\x03\0\x11\0\x10{}",
        "\0".repeat(8),
        "k".repeat(16)
    );
    let keytab = site.write("broker.keytab", &format!("\x05\x02\0\0\0\x2c{entry}"));
    let file = "[kafka]\nlisten = \"127.0.0.1:0\"\n[[kafka.listener]]\nlisten = \
                \"127.0.0.1:0\"\nprotocol = \"SASL_PLAINTEXT\"";
    for (mechanisms, expected) in [
        ("GSSAPI", ErrorCode::POLICY_VIOLATION),
        ("GSSAPI,SCRAM-SHA-256", OK),
    ] {
        let settings = [
            NO_ADMIN,
            ("SECURITY_MECHANISMS", mechanisms),
            ("KERBEROS_KEYTAB", keytab.to_str().unwrap()),
        ];
        let broker = builder_of(site.config(file, &settings)).start();
        let mut client = broker.connect();
        add_user(&mut client, "ann");
        allow(&mut client, "ann", Alter, Cluster, CLUSTER_NAME);
        assert_eq!(enforce(&mut client, true), expected, "{mechanisms}");
    }
}

#[test]
fn acl_enforcement_cannot_be_enabled_until_a_user_with_credentials_may_alter_acls() {
    let site = Site::new();
    let file = "[kafka]\nlisten = \"127.0.0.1:0\"\n[[kafka.listener]]\nlisten = \
                \"127.0.0.1:0\"\nprotocol = \"SASL_PLAINTEXT\"";
    let broker = builder_of(site.config(file, &[NO_ADMIN])).start();
    let closed = SocketAddr::from((
        [127, 0, 0, 1],
        broker.context().listeners[1].advertised.port,
    ));
    let mut stranger = broker.connect();
    assert_eq!(enforce(&mut stranger, true), ErrorCode::POLICY_VIOLATION);
    allow(&mut stranger, "ann", Alter, Cluster, CLUSTER_NAME);
    assert_eq!(
        enforce(&mut stranger, true),
        ErrorCode::POLICY_VIOLATION,
        "ann has no password"
    );
    add_user(&mut stranger, "bob");
    allow(&mut stranger, "bob", AlterConfigs, Cluster, CLUSTER_NAME);
    assert_eq!(
        enforce(&mut user(closed, "bob"), true),
        ErrorCode::POLICY_VIOLATION,
        "bob may change no ACLs"
    );
    assert!(is_unrestricted(&mut stranger));

    add_user(&mut stranger, "ann");
    assert_eq!(enforce(&mut stranger, true), OK);
    assert!(
        !is_unrestricted(&mut stranger),
        "also on a connection that was open"
    );
    for client in [&mut stranger, &mut user(closed, "bob")] {
        assert_eq!(
            enforce(client, false),
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        );
    }
    let mut ann = user(closed, "ann");
    allow(&mut ann, "ann", AlterConfigs, Cluster, CLUSTER_NAME);
    assert_eq!(enforce(&mut ann, false), OK);
    assert!(is_unrestricted(&mut stranger));
}

#[test]
fn users_acls_quotas_and_acl_enforcement_survive_a_kill_and_a_clean_shutdown() {
    let site = Site::new();
    let mut broker = site.process(&[SASL]);
    let address = broker.address();
    let mut first = admin(address);
    first.create_topic("hers", 1);
    add_user(&mut first, "ann");
    add_user(&mut first, "gone");
    delete_user(&mut first, "gone");
    allow(&mut first, "ann", Write, Topic, "hers");
    assert_eq!(
        set_quota(
            &mut first,
            ("user", "ann"),
            Quota::FetchedBytes,
            Some(1234.0)
        ),
        OK
    );

    for (is_killed, is_enforced) in [(true, true), (false, true), (true, false), (false, false)] {
        assert_eq!(enforce(&mut admin(address), is_enforced), OK);
        if !is_killed {
            kill_process(
                Pid::from_raw(broker.id().try_into().unwrap()).unwrap(),
                Signal::TERM,
            )
            .unwrap();
            assert!(broker.wait().success());
        }
        broker.kill_and_restart();
        let mut ann = user(address, "ann");
        assert_eq!(is_unrestricted(&mut ann), !is_enforced);
        assert_ne!(ann.try_produce("hers", 0, 1, 1), Err(DENIED));
        assert!(plain(&mut broker.connect(), "gone", &password("gone")).is_err());
        let quotas = admin(address)
            .ask(&DescribeClientQuotasRequest::default())
            .entries
            .unwrap();
        assert_eq!(
            quotas
                .iter()
                .map(|entry| entry.values[0].value)
                .collect::<Vec<_>>(),
            [1234.0]
        );
    }
}

/// Sends heartbeats until the member is assigned more topics than `known`, and returns them.
fn topics_assigned(
    client: &mut Client,
    beat: &mut ConsumerGroupHeartbeatRequest,
    known: usize,
) -> BTreeSet<TopicId> {
    until("the member has more topics", || {
        let told = client.ask(&*beat);
        assert!(
            told.error_code == OK || told.error_code.is_retriable(),
            "{told:?}"
        );
        beat.member_epoch = beat.member_epoch.max(told.member_epoch);
        beat.topic_partitions = Some(told.assignment?.topic_partitions);
        let topics: BTreeSet<_> = beat
            .topic_partitions
            .iter()
            .flatten()
            .map(|topic| topic.topic_id)
            .collect();
        (topics.len() > known).then_some(topics)
    })
}

#[test]
fn a_regex_subscription_is_assigned_only_topics_that_the_member_is_authorized_for() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    let (seen, hidden) = (
        admin.create_topic("orders-seen", 1),
        admin.create_topic("orders-hidden", 1),
    );
    add_user(&mut admin, "ann");
    allow(&mut admin, "ann", Read, Group, "readers");
    allow(&mut admin, "ann", Read, Topic, "orders-seen");
    let mut ann = user(broker.address(), "ann");
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["readers".into()],
        ..Default::default()
    };
    until("the group has a coordinator", || {
        (ann.ask(&find).coordinators[0].error_code == OK).then_some(())
    });
    let mut beat = ConsumerGroupHeartbeatRequest {
        group_id: "readers".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 30_000,
        subscribed_topic_names: Some(Vec::new()),
        subscribed_topic_regex: Some("orders-.*".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(topics_assigned(&mut ann, &mut beat, 0), [seen].into());
    let described = ann.ask(&ConsumerGroupDescribeRequest {
        group_ids: vec!["readers".into()],
        ..Default::default()
    });
    assert_eq!(
        described.groups[0].error_code, OK,
        "a refusal would tell that a hidden topic matches"
    );

    allow(&mut admin, "ann", Read, Topic, "orders-hidden");
    assert_eq!(
        topics_assigned(&mut ann, &mut beat, 1),
        [seen, hidden].into()
    );
}

#[test]
fn alter_configs_permission_does_not_allow_draining_a_broker_or_declaring_it_lost() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    allow(&mut admin, "ann", AlterConfigs, Cluster, CLUSTER_NAME);
    let mut ann = user(broker.address(), "ann");
    assert_eq!(
        set_broker_config(&mut ann, "", "log.retention.ms", "86400000"),
        OK
    );
    let declare_lost = OttlaDeclareBrokerLostRequest {
        broker_id: 1,
        ..Default::default()
    };
    let codes = [
        set_broker_config(&mut ann, "1", DRAIN, "true"),
        ann.ask(&declare_lost).error_code,
    ];
    assert_eq!(codes, [ErrorCode::CLUSTER_AUTHORIZATION_FAILED; 2]);
}

#[test]
fn broker_loggers_need_config_permissions_on_the_cluster() {
    const LOGGERS: i8 = 8;
    const FORBIDDEN: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let site = Site::new();
    let broker = site.process(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    let mut ann = user(broker.address(), "ann");
    let mut describe_and_alter = |broker: &str| {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: LOGGERS,
                resource_name: broker.into(),
                configuration_keys: None,
            }],
            ..Default::default()
        };
        let described = ann.ask(&request).results[0].error_code;
        (
            described,
            set_config(&mut ann, LOGGERS, broker, "root", "WARN"),
        )
    };
    assert_eq!(describe_and_alter("1"), (FORBIDDEN, FORBIDDEN));
    allow(&mut admin, "ann", DescribeConfigs, Cluster, CLUSTER_NAME);
    assert_eq!(describe_and_alter("1"), (OK, FORBIDDEN));
    allow(&mut admin, "ann", AlterConfigs, Cluster, CLUSTER_NAME);
    assert_eq!(describe_and_alter("1"), (OK, OK));
    for other in ["", "2", "01"] {
        let invalid = ErrorCode::INVALID_REQUEST;
        assert_eq!(describe_and_alter(other), (invalid, invalid));
    }
}

#[test]
fn overlong_names_from_an_unauthorized_client_get_error_codes_and_no_fetch_session() {
    let site = Site::new();
    let broker = site.server(&[]);
    let (mut stranger, long) = (broker.connect(), "n".repeat(32_767));
    let response = stranger.ask_in(
        FETCH,
        &FetchRequest {
            session_epoch: 0,
            ..fetch(&long, 0)
        },
    );
    assert_eq!(
        (
            response.session_id,
            response.responses[0].partitions[0].error_code
        ),
        (0, DENIED)
    );
    assert_eq!(
        set_broker_config(&mut stranger, &long, DRAIN, "true"),
        ErrorCode::INVALID_REQUEST
    );
}

#[test]
fn a_migrated_cluster_supports_users_and_leaves_acls_off() {
    let site = Site::new();
    let broker = site.builder(&[SASL]).copy_of(&first_release()).start();
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    let mut ann = user(broker.address(), "ann");
    assert!(is_unrestricted(&mut ann), "a migration locks no client out");
    assert_eq!(enforce(&mut admin, true), OK);
    assert!(!is_unrestricted(&mut ann));
}

#[test]
fn a_cluster_that_an_older_release_began_to_bootstrap_enforces_acls() {
    // That release stopped after it had written the identity, and before the first entry.
    let data = tempfile::tempdir().unwrap();
    let identity = std::fs::read_to_string(first_release().join("identity.toml")).unwrap();
    let identity = identity.replace("format_version = 1\n", "format_version = 16\n");
    std::fs::write(data.path().join("identity.toml"), identity).unwrap();

    let site = Site::new();
    let broker = site.builder(&[SASL]).copy_of(data.path()).start();
    add_user(&mut admin(broker.address()), "ann");
    assert!(!is_unrestricted(&mut user(broker.address(), "ann")));
}
