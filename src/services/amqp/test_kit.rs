//! A client without I/O for the simulation, and the entry points of the fuzzers.

use bytes::Bytes;
use ottla_protocol::record::{Header, Record};
use ottla_queue::RecordSelector;

use crate::codec::{Field, Value, descriptor};
use crate::message::{Message, Position, Stored};
use crate::protocol::{Event, Protocol, SaslCode, Verdict};
use crate::selector::Selector;

/// What a client makes of a frame.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// A message, with its delivery id and its text.
    Message(u32, String),
    /// The deliveries from the first to the last are accepted.
    Accepted(u32, u32),
    /// A transaction is declared.
    Declared(Vec<u8>),
    /// A link has used up its credit.
    Drained,
    /// A delivery is rejected, or a link or the connection has ended, with this error condition.
    Error(String),
}

/// A connection with one session.
#[derive(Debug, Default)]
pub struct Client {
    /// The bytes to send.
    pub output: Vec<u8>,
    input: Vec<u8>,
    sent: u32,
    received: u32,
}

const WINDOW: Field<'_> = Field::Uint(1 << 30);

impl Client {
    /// Opens the connection.
    #[must_use]
    pub fn new(container: &str) -> Self {
        let mut client = Self {
            output: b"AMQP\0\x01\0\0".to_vec(),
            ..Self::default()
        };
        client.frame(descriptor::OPEN, &[Field::Str(container)], &[]);
        client.frame(
            descriptor::BEGIN,
            &[Field::Null, Field::Uint(0), WINDOW, WINDOW],
            &[],
        );
        client
    }

    pub(crate) fn frame(&mut self, code: u64, fields: &[Field<'_>], payload: &[u8]) {
        let body = [&Field::Described(code, fields).to_vec(), payload].concat();
        self.output.extend(
            u32::try_from(body.len() + 8)
                .expect("a small frame")
                .to_be_bytes(),
        );
        self.output.extend([2, 0, 0, 0].iter().chain(&body));
    }

    /// Attaches a link to a queue, or without one to the coordinator. Only one link may consume.
    pub fn attach(&mut self, handle: u32, queue: Option<&str>, is_consumer: bool) {
        let mut fields = [Field::Null; 11];
        (fields[0], fields[if is_consumer { 10 } else { 6 }]) = (
            Field::Str(queue.unwrap_or_default()),
            Field::Symbol("queue"),
        );
        let (source, target) = match queue {
            _ if is_consumer => (Field::Described(descriptor::SOURCE, &fields), Field::Null),
            Some(_) => (Field::Null, Field::Described(descriptor::TARGET, &fields)),
            None => (Field::Null, Field::Described(descriptor::COORDINATOR, &[])),
        };
        let name = handle.to_string();
        let fields = [
            Field::Str(&name),
            Field::Uint(handle),
            Field::Bool(is_consumer),
            Field::Null,
            Field::Null,
            source,
            target,
        ];
        self.frame(descriptor::ATTACH, &fields, &[]);
    }

    /// Sets the consumer's credit. `count` is the credit that it has used so far.
    pub fn flow(&mut self, handle: u32, count: u32, credit: u32, drains: bool) {
        let [received, sent, handle, count, credit] =
            [self.received, self.sent, handle, count, credit].map(Field::Uint);
        self.frame(
            descriptor::FLOW,
            &[
                received,
                WINDOW,
                sent,
                WINDOW,
                handle,
                count,
                credit,
                Field::Null,
                Field::Bool(drains),
            ],
            &[],
        );
    }

    fn transfer(&mut self, handle: u32, sections: &[Field<'_>], transaction: Option<&[u8]>) -> u32 {
        let mut fields = [Field::Null; 8];
        let id = [Field::Binary(transaction.unwrap_or_default())];
        fields[..2].copy_from_slice(&[handle, self.sent].map(Field::Uint));
        fields[7] = transaction.map_or(Field::Null, |_| {
            Field::Described(descriptor::TRANSACTIONAL_STATE, &id)
        });
        self.frame(
            descriptor::TRANSFER,
            &fields,
            &sections
                .iter()
                .flat_map(|it| it.to_vec())
                .collect::<Vec<_>>(),
        );
        self.sent += 1;
        self.sent - 1
    }

    /// Sends a text in a message group, and returns its delivery id.
    pub fn send(
        &mut self,
        handle: u32,
        group: &str,
        text: &str,
        transaction: Option<&[u8]>,
    ) -> u32 {
        let mut properties = [Field::Null; 11];
        properties[10] = Field::Str(group);
        let sections = [
            Field::Described(descriptor::PROPERTIES, &properties),
            Field::Section(descriptor::VALUE, &Field::Str(text)),
        ];
        self.transfer(handle, &sections, transaction)
    }

    /// Declares a transaction.
    pub fn declare(&mut self, handle: u32) {
        self.transfer(
            handle,
            &[Field::Section(
                descriptor::VALUE,
                &Field::Described(descriptor::DECLARE, &[]),
            )],
            None,
        );
    }

    /// Ends a transaction, and returns the delivery id of the request.
    pub fn discharge(&mut self, handle: u32, transaction: &[u8], fails: bool) -> u32 {
        let fields = [Field::Binary(transaction), Field::Bool(fails)];
        self.transfer(
            handle,
            &[Field::Section(
                descriptor::VALUE,
                &Field::Described(descriptor::DISCHARGE, &fields),
            )],
            None,
        )
    }

    /// Accepts a message.
    pub fn accept(&mut self, delivery: u32, transaction: Option<&[u8]>) {
        let accepted = Field::Described(descriptor::ACCEPTED, &[]);
        let enlisted = [Field::Binary(transaction.unwrap_or_default()), accepted];
        let state = transaction.map_or(accepted, |_| {
            Field::Described(descriptor::TRANSACTIONAL_STATE, &enlisted)
        });
        self.frame(
            descriptor::DISPOSITION,
            &[
                Field::Bool(true),
                Field::Uint(delivery),
                Field::Null,
                Field::Bool(true),
                state,
            ],
            &[],
        );
    }

    /// Adds what the port has sent.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.input.extend(bytes);
    }

    /// Returns the body of the next frame.
    pub(crate) fn next_body(&mut self) -> Option<Vec<u8>> {
        loop {
            let header = *self.input.first_chunk::<8>()?;
            let size = if header.starts_with(b"AMQP") {
                8
            } else {
                u32::from_be_bytes(*header.first_chunk()?) as usize
            };
            let body = self.input.get(8..size)?.to_vec();
            self.input.drain(..size);
            if !body.is_empty() {
                return Some(body);
            }
        }
    }

    /// Returns the next frame that matters to a test.
    ///
    /// # Panics
    /// Panics if a frame is malformed.
    pub fn next_frame(&mut self) -> Option<Frame> {
        loop {
            let body = self.next_body()?;
            if let Some(frame) = self.interpret(&body).expect("the frame is valid") {
                return Some(frame);
            }
        }
    }

    fn interpret(&mut self, mut body: &[u8]) -> crate::fault::Result<Option<Frame>> {
        let frame = Value::take(&mut body)?;
        let [first, second, third, _, state, _, credit, _, drain] = frame.fields();
        let error = |it: Value<'_>| {
            it.fields::<1>()[0]
                .text()
                .map(|it| Frame::Error(it.unwrap_or_default().to_owned()))
        };
        Ok(Some(
            match (frame.descriptor.unwrap_or_default(), state.descriptor) {
                (descriptor::TRANSFER, _) => {
                    self.received += 1;
                    let text = Message::parse(body)?.only_body.text()?.unwrap_or_default();
                    Frame::Message(second.required_uint()?, text.to_owned())
                }
                (descriptor::FLOW, _) if drain.flag()? && credit.uint()? == Some(0) => {
                    Frame::Drained
                }
                (descriptor::DISPOSITION, Some(descriptor::ACCEPTED)) => {
                    Frame::Accepted(second.required_uint()?, third.required_uint()?)
                }
                (descriptor::DISPOSITION, Some(descriptor::DECLARED)) => Frame::Declared(
                    state.fields::<1>()[0]
                        .binary()?
                        .unwrap_or_default()
                        .to_vec(),
                ),
                (descriptor::DISPOSITION, Some(descriptor::REJECTED)) => {
                    error(state.fields::<1>()[0])?
                }
                (descriptor::DETACH, _) => error(third)?,
                (descriptor::CLOSE, _) => error(first)?,
                _ => return Ok(None),
            },
        ))
    }
}

/// Serves an event as a port would that echoes each message on each link.
fn echo(protocol: &mut Protocol, event: Event) {
    match event {
        Event::Authenticate(..) => protocol.finish_sasl(SaslCode::Ok),
        Event::Open { .. } => protocol.accept_open(),
        Event::Attach(..) => _ = protocol.accept_link(Some("address")),
        Event::Transfer(transfer) => {
            fuzz_message(&transfer.payload);
            protocol.settle(transfer.receipt, Verdict::Accepted);
        }
        Event::Flow(id) => {
            for tag in 0..protocol.credit(id).min(3) {
                drop(protocol.send(id, tag.into(), vec![0; 600]));
            }
            protocol.finish_drain(id);
        }
        Event::Settle(it) => it
            .unconfirmed
            .into_iter()
            .for_each(|delivery| protocol.confirm(it.link, delivery, &it.outcome)),
        Event::Detach { .. } => protocol.finish_detach(None),
        Event::LinkFailed(_) | Event::Doom(..) => {}
    }
}

/// Feeds bytes to a new connection, and to one that has a session and a link of each kind.
pub fn fuzz_frames(data: &[u8]) {
    let mut client = Client::new("fuzzer");
    (0..3).for_each(|handle| client.attach(handle, (handle > 0).then_some("queue"), handle == 2));
    client.flow(2, 0, 10, false);
    for prefix in [&[][..], &client.output] {
        let mut protocol = Protocol::new("port".to_owned());
        protocol.receive(&[prefix, data].concat());
        loop {
            match protocol.next_event() {
                Ok(Some(event)) => echo(&mut protocol, event),
                Ok(None) => break,
                Err(fault) => protocol.close(Some(&fault)),
            }
        }
    }
    fuzz_message(data);
}

/// Checks that a message's sections, from its properties on, survive being stored.
fn fuzz_message(data: &[u8]) {
    let payload = Bytes::copy_from_slice(data);
    let Ok(stored) = Message::parse(&payload).and_then(|it| it.to_record(&payload, 1, 0)) else {
        return;
    };
    let encoded = Stored::of(&stored.record).encode(
        Position {
            partition: 0,
            failures: 0,
        },
        0,
    );
    assert_eq!(bare_message(&encoded), bare_message(data));
}

/// Returns a valid message without its header and its annotations.
pub(crate) fn bare_message(mut message: &[u8]) -> &[u8] {
    let mut rest = message;
    while Value::take(&mut rest).is_ok_and(|it| it.descriptor < Some(descriptor::PROPERTIES)) {
        message = rest;
    }
    message
}

/// Parses the first line as a selector, and evaluates it on a record whose header `a` is the rest.
pub fn fuzz_selector(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (text, value) = text.split_once('\n').unwrap_or((&text, ""));
    let header = Header {
        key: "a".into(),
        value: Some(value.to_owned().into()),
    };
    let record = Record {
        offset: 0,
        timestamp: 0,
        key: None,
        value: None,
        headers: vec![header],
    };
    drop(Selector::parse(text, None).map(|it| it.select(&record)));
}
