use super::*;
use crate::codec::Field;
use crate::test_kit::bare_message;
use ottla_protocol::extension::DEAD_LETTER_HEADER_PREFIX;
use ottla_protocol::record::{Header, Record};

const FIRST: Position = Position {
    partition: 0,
    failures: 0,
};

fn store(sections: &[Field<'_>]) -> (Bytes, Record) {
    let payload: Bytes = sections.iter().flat_map(|it| it.to_vec()).collect();
    let record = Message::parse(&payload)
        .unwrap()
        .to_record(&payload, 1, 1_000)
        .unwrap()
        .record;
    (payload, record)
}

fn header<'a>(record: &'a Record, name: &str) -> Option<&'a [u8]> {
    record
        .headers
        .iter()
        .find(|it| it.key == name)?
        .value
        .as_deref()
}

fn order() -> (Bytes, Record) {
    let mut properties = [Field::Null; 11];
    (properties[0], properties[GROUP_ID]) = (Field::Ulong(7), Field::Str("customer"));
    properties[EXPIRY_TIME] = Field::Timestamp(5_000);
    store(&[
        Field::Described(descriptor::PROPERTIES, &properties),
        Field::Section(
            descriptor::APPLICATION_PROPERTIES,
            &Field::Map(&[Field::Str("count"), Field::Int(-3)]),
        ),
        Field::Section(descriptor::VALUE, &Field::Str("order")),
    ])
}

#[test]
fn a_kafka_consumer_sees_plain_text_and_an_amqp_consumer_the_same_bytes() {
    let (payload, record) = order();
    assert_eq!(
        [record.key.clone(), record.value.clone()],
        [Some("customer".into()), Some("order".into())]
    );
    let headers =
        ["count", "message-id", "ottla-expires-at"].map(|it| header(&record, it).unwrap());
    assert_eq!(headers, ["-3", "7", "5000"].map(str::as_bytes));
    assert_eq!(bare_message(&Stored::of(&record).encode(FIRST, 0)), payload);
}

#[test]
fn every_kind_of_body_survives_and_none_is_a_tombstone() {
    let (data, null) = (
        Field::Section(descriptor::DATA, &Field::Binary(b"part")),
        Field::Section(descriptor::VALUE, &Field::Null),
    );
    let sequence = Field::Described(descriptor::SEQUENCE, &[Field::Long(1)]);
    for sections in [
        &[][..],
        &[data],
        &[data, data],
        &[null],
        &[sequence, sequence],
    ] {
        let (payload, record) = store(sections);
        assert!(record.value.is_some());
        assert_eq!(bare_message(&Stored::of(&record).encode(FIRST, 0)), payload);
    }
}

#[test]
fn an_envelope_on_other_contents_is_ignored() {
    let changes: [fn(&mut Record); 2] = [
        |it| it.value = Some("other".into()),
        |it| it.headers[0].value = Some("4".into()),
    ];
    for change in changes {
        let (_, mut record) = order();
        change(&mut record);
        let encoded = Stored::of(&record).encode(FIRST, 0);
        let message = Message::parse(&encoded).unwrap();
        assert_eq!(message.only_body.binary().unwrap(), record.value.as_deref());
        assert_eq!(
            message
                .application
                .get("count")
                .text()
                .unwrap()
                .map(str::as_bytes),
            header(&record, "count")
        );
    }
}

#[test]
fn a_dead_letter_does_not_expire_again() {
    let (_, mut record) = order();
    record.headers.push(Header {
        key: format!("{DEAD_LETTER_HEADER_PREFIX}cause").into(),
        value: Some("expired".into()),
    });
    let encoded = Stored::of(&record).encode(FIRST, 9_000);
    let message = Message::parse(&encoded).unwrap();
    assert_eq!(message.schedule(9_000), Ok([None, None]));
    assert_eq!(message.application.get("count").long(), Ok(Some(-3)));
}

#[test]
fn sections_out_of_order_are_refused() {
    let (body, properties) = (
        Field::Section(descriptor::VALUE, &Field::Null),
        Field::Described(descriptor::PROPERTIES, &[]),
    );
    for sections in [
        [body, body],
        [body, properties],
        [properties, Field::Str("no section")],
    ] {
        assert!(Message::parse(&sections.map(Field::to_vec).concat()).is_err());
    }
}

#[test]
fn a_property_that_asks_activemq_for_a_delay_is_refused() {
    let properties = [Field::Str("AMQ_SCHEDULED_DELAY"), Field::Long(1_000)];
    let payload = Bytes::from(
        Field::Section(descriptor::APPLICATION_PROPERTIES, &Field::Map(&properties)).to_vec(),
    );
    let refusal = Message::parse(&payload)
        .unwrap()
        .to_record(&payload, 1, 0)
        .unwrap_err();
    assert!(
        refusal.description.contains("setDeliveryDelay"),
        "{refusal:?}"
    );
}
