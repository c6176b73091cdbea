use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::test_kit::{Client, Frame, fuzz_frames};

const PRODUCER: u32 = 0;
const CONSUMER: u32 = 1;

struct Pair {
    client: Client,
    port: Protocol,
}

impl Pair {
    /// The ids of the links equal their handles.
    fn new() -> Self {
        let mut pair = Self {
            client: Client::new("client"),
            port: Protocol::new("port".to_owned()),
        };
        pair.client.attach(PRODUCER, Some("queue"), false);
        pair.client.attach(CONSUMER, Some("queue"), true);
        assert!(pair.events().is_empty() && pair.frames().is_empty());
        pair
    }

    fn events(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        // Frames may be split anywhere.
        for byte in std::mem::take(&mut self.client.output) {
            self.port.receive(&[byte]);
            while let Some(event) = self.port.next_event().unwrap() {
                match event {
                    Event::Open { .. } => self.port.accept_open(),
                    Event::Attach(..) => assert!(self.port.accept_link(None)),
                    event => events.push(event),
                }
            }
        }
        events
    }

    fn frames(&mut self) -> Vec<Frame> {
        let output = self.port.output().to_vec();
        self.port.consume_output(output.len());
        self.client.receive(&output);
        std::iter::from_fn(|| self.client.next_frame()).collect()
    }

    fn deliver(&mut self, tag: u64) -> Result<bool> {
        self.port.send(
            CONSUMER.into(),
            tag,
            Field::Section(descriptor::VALUE, &Field::Str("text")).to_vec(),
        )
    }

    fn transfer_part(&mut self, part: &[u8], has_more: bool, is_aborted: bool) {
        let mut fields = [Field::Null; 10];
        (fields[0], fields[1]) = (Field::Uint(PRODUCER), Field::Uint(0));
        (fields[5], fields[9]) = (Field::Bool(has_more), Field::Bool(is_aborted));
        self.client.frame(descriptor::TRANSFER, &fields, part);
    }
}

#[test]
fn consecutive_messages_are_accepted_with_one_frame() {
    let mut pair = Pair::new();
    (0..4).for_each(|_| _ = pair.client.send(PRODUCER, "group", "text", None));
    let fault = Fault::limit("full");
    for (event, verdict) in pair.events().into_iter().zip([
        Verdict::Accepted,
        Verdict::Accepted,
        Verdict::Rejected(&fault),
        Verdict::Accepted,
    ]) {
        let Event::Transfer(transfer) = event else {
            panic!("{event:?}")
        };
        pair.port.settle(transfer.receipt, verdict);
    }
    assert_eq!(
        pair.frames(),
        [
            Frame::Accepted(0, 1),
            Frame::Error(fault.condition.to_owned()),
            Frame::Accepted(3, 3)
        ]
    );
}

#[test]
fn the_parts_of_a_message_are_joined_unless_it_is_aborted() {
    let mut pair = Pair::new();
    for (part, has_more, is_aborted) in [
        ("lost", true, false),
        ("", false, true),
        ("one ", true, false),
        ("two", false, false),
    ] {
        pair.transfer_part(part.as_bytes(), has_more, is_aborted);
    }
    assert!(matches!(&pair.events()[..], [Event::Transfer(it)] if it.payload == "one two"));
    assert_eq!(pair.port.partial_bytes, 0);
}

#[test]
fn a_producer_that_exceeds_its_credit_loses_its_link() {
    let mut pair = Pair::new();
    (0..2_001).for_each(|_| _ = pair.client.send(PRODUCER, "", "", None));
    assert!(matches!(pair.events().last(), Some(Event::LinkFailed(0))));
    assert_eq!(
        pair.frames(),
        [Frame::Error(condition::TRANSFER_LIMIT.to_owned())]
    );
}

#[test]
fn credit_counts_the_messages_in_flight_and_a_drain_uses_up_the_rest() {
    let mut pair = Pair::new();
    assert!(pair.deliver(0).is_err());
    pair.client.flow(CONSUMER, 0, 2, false);
    pair.events();
    pair.deliver(0).unwrap();
    pair.client.flow(CONSUMER, 0, 5, true);
    pair.events();
    assert_eq!(pair.port.credit(CONSUMER.into()), 4);
    pair.port.finish_drain(CONSUMER.into());
    assert_eq!(
        pair.frames(),
        [Frame::Message(0, "text".to_owned()), Frame::Drained]
    );
}

#[test]
fn a_range_of_deliveries_is_settled_across_the_wrap_of_their_ids() {
    let mut pair = Pair::new();
    pair.port.session(0).unwrap().next_delivery = u64::from(u32::MAX) - 1;
    pair.client.flow(CONSUMER, 0, 4, false);
    pair.events();
    (10..14).for_each(|tag| _ = pair.deliver(tag).unwrap());
    let fields = [
        Field::Bool(true),
        Field::Uint(u32::MAX),
        Field::Uint(0),
        Field::Bool(true),
        Outcome::Released.field(),
    ];
    pair.client.frame(descriptor::DISPOSITION, &fields, &[]);
    let settled = pair.events().into_iter().map(|it| match it {
        Event::Settle(it) => (it.tag, it.outcome),
        other => panic!("{other:?}"),
    });
    assert_eq!(
        settled.collect::<Vec<_>>(),
        [(11, Outcome::Released), (12, Outcome::Released)]
    );
}

#[test]
fn a_message_waits_for_the_sessions_window_and_its_drain_waits_with_it() {
    let mut pair = Pair::new();
    pair.client.flow(CONSUMER, 0, 2, true);
    pair.events();
    pair.port.session(0).unwrap().peer_window = 0;
    pair.deliver(0).unwrap();
    pair.port.finish_drain(CONSUMER.into());
    assert_eq!(pair.frames(), []);
    pair.client
        .frame(descriptor::FLOW, &[0, 10, 0, 10].map(Field::Uint), &[]);
    pair.events();
    assert_eq!(
        pair.frames(),
        [Frame::Message(0, "text".to_owned()), Frame::Drained]
    );
}

#[test]
fn changed_bytes_in_a_valid_exchange_cause_no_panic() {
    let (mut client, mut random) = (Client::default(), StdRng::seed_from_u64(1));
    client.declare(0);
    client.send(1, "group", "text", Some(&[0; 8]));
    client.accept(1, None);
    client.flow(2, 0, 5, true);
    client.attach(3, Some("other"), true);
    client.frame(descriptor::DETACH, &[Field::Uint(2)], &[]);
    client.frame(descriptor::END, &[], &[]);
    for _ in 0..5_000 {
        let mut bytes = client.output.clone();
        for _ in 0..random.random_range(1..4) {
            bytes[random.random_range(0..client.output.len())] = random.random();
        }
        fuzz_frames(&bytes);
    }
}

#[test]
fn whatever_is_dropped_dooms_its_transaction() {
    let (mut pair, id) = (Pair::new(), 7_u64.to_be_bytes());
    let dooms = |pair: &mut Pair| {
        pair.events()
            .iter()
            .filter(|it| matches!(it, Event::Doom(7, _)))
            .count()
    };
    pair.client.flow(CONSUMER, 0, 1, false);
    pair.events();
    pair.deliver(0).unwrap();
    pair.port.fail_link(CONSUMER.into(), &Fault::limit("slow"));
    pair.client.accept(0, Some(&id));
    assert_eq!(dooms(&mut pair), 1);

    pair.port.links.get_mut(&PRODUCER.into()).unwrap().credit = 0;
    (0..2).for_each(|_| _ = pair.client.send(PRODUCER, "", "", Some(&id)));
    assert_eq!(dooms(&mut pair), 2);
}

#[test]
fn a_presettled_message_is_settled_only_once_the_window_has_let_it_pass() {
    let mut pair = Pair::new();
    pair.client.flow(CONSUMER, 0, 2, false);
    pair.events();
    pair.port
        .links
        .get_mut(&CONSUMER.into())
        .unwrap()
        .is_presettled = true;
    pair.port.session(0).unwrap().peer_window = 1;
    assert_eq!([pair.deliver(0), pair.deliver(1)], [Ok(true), Ok(false)]);
    assert_eq!(
        (
            pair.port.window(CONSUMER.into()),
            pair.port.unsent_tags(CONSUMER.into())
        ),
        (0, vec![1])
    );
    pair.client
        .frame(descriptor::FLOW, &[1, 10, 0, 10].map(Field::Uint), &[]);
    assert!(matches!(
        &pair.events()[..],
        [Event::Settle(Settlement { tag: 1, .. }), Event::Flow(1)]
    ));
}
