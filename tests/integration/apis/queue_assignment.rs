//! Tests which partitions the members of a share group are assigned.

use crate::apis::share_kit::{GROUP, Worker, start};
use crate::apis::transactions_kit::until;

fn await_assignment(worker: &mut Worker, expected: &[i32]) {
    let assigned = || {
        Some(
            worker
                .heartbeat()
                .assignment?
                .topic_partitions
                .remove(0)
                .partitions,
        )
    };
    until(assigned, |it| it.as_deref() == Some(expected));
}

#[test]
fn assignments_follow_closed_connections_and_the_assignment_mode() {
    let (server, mut admin) = start("");
    admin.client.create_topic("wide", 4);
    let [mut one, mut two] = ["one", "two"].map(|id| {
        let mut worker = Worker::connect(server.address(), GROUP, id);
        worker.subscribe("wide");
        worker
    });
    await_assignment(&mut one, &[0, 1]);

    two.client = server.connect();
    await_assignment(&mut one, &[0, 1, 2, 3]);
    // It is still a member, so it does not have to join again.
    await_assignment(&mut two, &[2, 3]);
    await_assignment(&mut one, &[0, 1]);

    admin.configure(GROUP, "share.assignment.mode=all");
    await_assignment(&mut one, &[0, 1, 2, 3]);
    await_assignment(&mut two, &[0, 1, 2, 3]);
}
