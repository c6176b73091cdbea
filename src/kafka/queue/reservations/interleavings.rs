//! Tests under thread interleavings that a member never gets records beside a last delivery.

use std::sync::Arc;

use ottla_base::sync::explore;
use shuttle::thread;

use super::*;
use crate::sessions::{SessionRequest, Sessions};

#[test]
fn a_reservation_or_a_concurrent_acquisition_sees_the_other() {
    explore(|| {
        let request = SessionRequest {
            group: "g".into(),
            member: "m".into(),
            epoch: 0,
            connection: 1,
        };
        let (session, _) = Sessions::default()
            .open(&request, 1)
            .expect("a free session");
        let all = Arc::new(Reservations::default());
        all.add(request.group.clone(), session.member, BrokerId(2), || ());
        let (_, ended) = all.first(&request.group, session.member).expect("reserved");

        let fetch = thread::spawn({
            let (all, session) = (Arc::clone(&all), Arc::clone(&session));
            move || {
                all.remove(ended);
                all.add_acquisition(&session, PartitionId::CONTROLLER)
            }
        });
        let holds_records = all.add(request.group, session.member, BrokerId(2), || {
            !session.state.lock().holding.is_empty()
        });
        let reserved_by = fetch.join().expect("the fetch ends");
        assert!(holds_records || reserved_by == Some(BrokerId(2)));
    });
}
