//! Tests who may configure dead letters and whose records they copy, and that share groups are
//! audited.

use std::net::SocketAddr;

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{Delivery, QueuePartition};
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::{
    AlterConfigsRequest, OttlaAcknowledgeRequest, OttlaDescribeQueuesRequest, alter_configs,
};
use ottla_state::access::Operation::{All, AlterConfigs, Describe, Read, Write};
use ottla_state::access::Permission;
use ottla_state::access::ResourceType::{Group, Topic};
use serde_json::{Value, json};

use crate::security::kit::{admin, password, until, user};
use crate::security::requests::{
    FETCH, OK, TOPIC, acl, add_user, allow, create_acls, fetch, set_config,
};
use crate::security::site::{SASL, Site};
use crate::support::cli::command;
use crate::support::client::Client;
use crate::support::share::{self, GROUP, REJECT};

const WORKERS: &str = "workers";
const SOURCE: &str = "jobs";
const LETTERS: &str = "failed";
const LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

/// A share group with a dead-letter topic that is not configured yet. `ann` may alter the group's
/// configs, and nothing else.
struct Queue {
    admin: Client,
    ann: Client,
    source: TopicId,
}

impl Queue {
    fn create(broker: SocketAddr) -> Self {
        let mut admin = admin(broker);
        let source = admin.create_topic(SOURCE, 1);
        admin.create_topic(LETTERS, 1);
        let enable = "errors.deadletterqueue.group.enable";
        assert_eq!(set_config(&mut admin, TOPIC, LETTERS, enable, "true"), OK);
        share::create_group(&mut admin, WORKERS, SOURCE);

        add_user(&mut admin, "ann");
        allow(&mut admin, "ann", AlterConfigs, Group, WORKERS);
        Self {
            admin,
            ann: user(broker, "ann"),
            source,
        }
    }

    fn set_as_ann(&mut self, name: &str, value: &str) -> ErrorCode {
        set_config(&mut self.ann, GROUP, WORKERS, name, value)
    }

    fn set_as_admin(&mut self, name: &str, value: &str) {
        assert_eq!(set_config(&mut self.admin, GROUP, WORKERS, name, value), OK);
    }

    /// Produces a record, which the super user acquires and rejects.
    fn reject_one(&mut self) {
        let offset = self.admin.produce(SOURCE, 0, 1, 10);
        let request = share::fetch(WORKERS, "m", 0, &[(self.source, 0, &[])]);
        let response = self.admin.ask(&request);
        assert_eq!(share::acquired(&response), [(offset, offset)]);

        let rejection = [(offset, offset, &[REJECT][..])];
        let request = share::acknowledge(WORKERS, "m", 1, &[(self.source, 0, &rejection)]);
        let response = self.admin.ask(&request);
        assert_eq!(response.responses[0].partitions[0].error_code, OK);
    }

    fn await_state(
        &mut self,
        what: &str,
        is_reached: impl Fn(&QueuePartition) -> bool,
    ) -> QueuePartition {
        until(what, || {
            let mut response = self.admin.ask(&describe_queue());
            response.partitions.pop().filter(&is_reached)
        })
    }

    /// Waits until a dead letter is blocked, and returns the reason.
    fn await_blocked(&mut self) -> String {
        let state = self.await_state("the letter is blocked", |state| state.problem.is_some());
        assert_eq!((state.pending_dead_letters, state.lag), (1, 1));
        state.problem.unwrap().to_string()
    }

    fn await_finished(&mut self) {
        self.await_state("the record is finished", |state| state.lag == 0);
    }

    fn letter_count(&mut self) -> i64 {
        let response = self.admin.ask_in(FETCH, &fetch(LETTERS, 0));
        response.responses[0].partitions[0].high_watermark
    }
}

fn describe_queue() -> OttlaDescribeQueuesRequest {
    OttlaDescribeQueuesRequest {
        group_id: WORKERS.into(),
    }
}

#[test]
fn create_warns_and_succeeds_if_acls_deny_the_default_dead_letter_topic() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    allow(&mut admin, "ann", All, Group, SOURCE);
    allow(&mut admin, "ann", All, Topic, SOURCE);

    let mut create = command(
        broker.address(),
        &["queue", "create", SOURCE, "--user", "ann"],
    );
    create.args(["--security-protocol", "SASL_PLAINTEXT"]);
    let output = create
        .env("OTTLA_PASSWORD", password("ann"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(warnings.contains("jobs.dead cannot be used"), "{warnings}");
}

#[test]
fn setting_a_dead_letter_topic_needs_write_on_that_topic() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut queue = Queue::create(broker.address());
    let replace = AlterConfigsRequest {
        resources: vec![alter_configs::AlterConfigsResource {
            resource_type: GROUP,
            resource_name: WORKERS.into(),
            configs: vec![alter_configs::AlterableConfig {
                name: LETTER_TOPIC.into(),
                value: Some(LETTERS.into()),
            }],
        }],
        validate_only: false,
    };

    allow(&mut queue.admin, "ann", Read, Topic, LETTERS);
    allow(&mut queue.admin, "ann", Write, Topic, SOURCE);
    assert_eq!(queue.set_as_ann(LETTER_TOPIC, LETTERS), DENIED);
    assert_eq!(queue.ann.ask(&replace).responses[0].error_code, DENIED);
    assert_eq!(
        queue.set_as_ann(LETTER_TOPIC, "missing"),
        DENIED,
        "the error does not reveal whether the topic exists"
    );

    queue.set_as_admin(LETTER_TOPIC, LETTERS);
    assert_eq!(queue.set_as_ann(COPY_RECORD, "false"), DENIED);
    assert_eq!(queue.set_as_ann("share.delivery.count.limit", "3"), OK);

    allow(&mut queue.admin, "ann", Write, Topic, LETTERS);
    assert_eq!(queue.set_as_ann(COPY_RECORD, "false"), OK);
    assert_eq!(queue.set_as_ann(LETTER_TOPIC, LETTERS), OK);
    assert_eq!(queue.ann.ask(&replace).responses[0].error_code, OK);
}

#[test]
fn a_dead_letter_is_copied_only_while_the_setter_may_read_the_source_and_write_the_target() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut queue = Queue::create(broker.address());
    allow(&mut queue.admin, "ann", Write, Topic, LETTERS);
    assert_eq!(queue.set_as_ann(LETTER_TOPIC, LETTERS), OK);

    queue.reject_one();
    let reason = queue.await_blocked();
    assert!(reason.contains("User:ann"), "{reason}");
    assert_eq!(queue.letter_count(), 0);

    allow(&mut queue.admin, "ann", Read, Topic, SOURCE);
    queue.await_finished();
    assert_eq!(queue.letter_count(), 1);

    let deny = AclCreation {
        permission_type: Permission::Deny.code(),
        ..acl("ann", Write, Topic, LETTERS)
    };
    assert_eq!(create_acls(&mut queue.admin, vec![deny]), [OK]);
    queue.reject_one();
    queue.await_blocked();
    assert_eq!(queue.letter_count(), 1);

    // Setting the same value again makes the super user the setter.
    queue.set_as_admin(LETTER_TOPIC, LETTERS);
    queue.await_finished();
    assert_eq!(queue.letter_count(), 2);
}

#[test]
fn enabling_record_copies_does_not_use_the_permissions_of_the_previous_setter() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut queue = Queue::create(broker.address());
    queue.set_as_admin(COPY_RECORD, "false");
    queue.set_as_admin(LETTER_TOPIC, LETTERS);

    assert_eq!(queue.set_as_ann("share.delivery.count.limit", "3"), OK);
    queue.reject_one();
    queue.await_finished();
    assert_eq!(queue.letter_count(), 1, "other configs keep the setter");

    allow(&mut queue.admin, "ann", Write, Topic, LETTERS);
    assert_eq!(queue.set_as_ann(COPY_RECORD, "true"), OK);
    queue.reject_one();
    queue.await_blocked();
    assert_eq!(queue.letter_count(), 1);
}

#[test]
fn describing_a_queue_needs_describe_on_the_group_and_omits_unauthorized_topics() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let Queue {
        mut admin, mut ann, ..
    } = Queue::create(broker.address());
    let mut describe = || {
        let response = ann.ask(&describe_queue());
        (response.error_code, response.partitions.len())
    };
    assert_eq!(describe(), (ErrorCode::GROUP_AUTHORIZATION_FAILED, 0));
    allow(&mut admin, "ann", Describe, Group, WORKERS);
    assert_eq!(describe(), (OK, 0));
    allow(&mut admin, "ann", Describe, Topic, SOURCE);
    assert_eq!(describe(), (OK, 1));
}

#[test]
fn share_fetches_and_group_config_changes_are_audited() {
    let site = Site::new();
    let file = site.path("audit.log");
    let audit = ("AUDIT_FILE", file.to_str().unwrap());
    let broker = site.server(&[SASL, audit, ("AUDIT_SAMPLE", "1")]);
    let mut queue = Queue::create(broker.address());
    queue.admin.produce(SOURCE, 0, 1, 10);
    assert_eq!(queue.set_as_ann("share.delivery.count.limit", "3"), OK);
    assert_eq!(queue.set_as_ann(LETTER_TOPIC, LETTERS), DENIED);

    let request = share::fetch(WORKERS, "m", 0, &[(queue.source, 0, &[])]);
    let response = queue.ann.ask(&request);
    assert_eq!(response.error_code, ErrorCode::GROUP_AUTHORIZATION_FAILED);
    allow(&mut queue.admin, "ann", Read, Group, WORKERS);
    let response = queue.ann.ask(&request);
    assert_eq!(response.responses[0].partitions[0].error_code, DENIED);
    allow(&mut queue.admin, "ann", Read, Topic, SOURCE);
    assert_eq!(share::acquired(&queue.ann.ask(&request)), [(0, 0)]);

    let fetched = |resource: &str, allowed: bool| {
        json!({
            "event": "access", "api": "ShareFetch", "operation": "Read",
            "resource": resource, "allowed": allowed,
        })
    };
    for expected in [
        json!({"event": "change", "api": "IncrementalAlterConfigs"}),
        json!({"operation": "Write", "resource": LETTERS, "allowed": false}),
        fetched(WORKERS, false),
        fetched(WORKERS, true),
        fetched(SOURCE, false),
        fetched(SOURCE, true),
    ] {
        let matches = |line: Value| {
            let mut fields = expected.as_object().unwrap().iter();
            line["principal"] == "User:ann" && fields.all(|(key, value)| line[key] == *value)
        };
        until(&format!("the audit log has {expected}"), || {
            let text = std::fs::read_to_string(&file).ok()?;
            // The last line may be incomplete.
            let mut lines = text.lines().filter_map(|line| line.parse::<Value>().ok());
            lines.any(matches).then_some(())
        });
    }
}

#[test]
fn a_member_subscribes_its_group_only_to_topics_that_it_may_read() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut queue = Queue::create(broker.address());
    allow(&mut queue.admin, "ann", Read, Group, WORKERS);

    for (operation, subscriptions) in [(Describe, 1), (Read, 2)] {
        allow(&mut queue.admin, "ann", operation, Topic, LETTERS);
        let response = queue.ann.ask(&share::join(WORKERS, "m", &[LETTERS]));
        assert_eq!(response.error_code, OK);
        let described = queue.admin.ask(&describe_queue());
        assert_eq!(described.partitions.len(), subscriptions, "{operation}");
    }
}

#[test]
fn acknowledging_for_another_connection_needs_read_on_the_group_and_the_topic() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut queue = Queue::create(broker.address());
    queue.admin.produce(SOURCE, 0, 1, 10);
    let fetch = share::fetch(WORKERS, "m", 0, &[(queue.source, 0, &[])]);
    assert_eq!(share::acquired(&queue.admin.ask(&fetch)), [(0, 0)]);

    let accept = |member: &str| OttlaAcknowledgeRequest {
        group_id: WORKERS.into(),
        member_id: member.into(),
        topic_id: queue.source,
        partition_index: 0,
        acknowledge_type: share::ACCEPT,
        deliveries: vec![Delivery {
            offset: 0,
            delivery_count: 1,
        }],
        ..Default::default()
    };
    let (request, unknown) = (accept("m"), accept("other"));
    assert_eq!(
        queue.ann.ask(&request).error_code,
        ErrorCode::GROUP_AUTHORIZATION_FAILED
    );
    allow(&mut queue.admin, "ann", Read, Group, WORKERS);
    assert_eq!(queue.ann.ask(&request).error_code, DENIED);
    allow(&mut queue.admin, "ann", Read, Topic, SOURCE);
    assert_eq!(
        queue.ann.ask(&unknown).error_code,
        ErrorCode::INVALID_RECORD_STATE
    );
    assert_eq!(queue.ann.ask(&request).error_code, OK);
    queue.await_finished();

    let next = share::fetch(WORKERS, "m", 1, &[]);
    assert_eq!(
        queue.admin.ask(&next).error_code,
        OK,
        "the session's epoch is unchanged"
    );
}
