//! Requests do not wait for a scan of the metadata, even while a change does (decision 35).

use ottla_protocol::error_code::ErrorCode;
use ottla_state::access::{Operation, ResourceType};

use super::kit::{admin, until, user};
use super::requests::{add_user, allow, fetch};
use super::site::{SASL, Site};

const TOPIC: &str = "events";
const VERSION_FETCH: i16 = 12;

#[test]
fn produce_and_fetch_continue_while_an_acl_change_waits_for_a_scan() {
    let site = Site::new();
    let server = site.server(&[SASL]);
    let mut admin = admin(server.address());
    admin.create_topic(TOPIC, 1);
    add_user(&mut admin, "ann");
    allow(
        &mut admin,
        "ann",
        Operation::Write,
        ResourceType::Topic,
        TOPIC,
    );
    let mut ann = user(server.address(), "ann");
    ann.produce(TOPIC, 0, 1, 10);

    std::thread::scope(|scope| {
        server.context().controller.read(|scanned| {
            let acls = scanned.access().acls.count();
            scope.spawn(move || {
                allow(
                    &mut admin,
                    "ann",
                    Operation::Read,
                    ResourceType::Topic,
                    TOPIC,
                )
            });
            // The ACL is visible from the moment that its applier begins to wait for this scan.
            until("the new ACL allows a fetch", || {
                let response = ann.ask_in(VERSION_FETCH, &fetch(TOPIC, 0));
                (response.responses[0].partitions[0].error_code == ErrorCode::NONE).then_some(())
            });
            assert_eq!(ann.produce(TOPIC, 0, 1, 10), 1);
            assert_eq!(scanned.access().acls.count(), acls);
        });
    });
}
