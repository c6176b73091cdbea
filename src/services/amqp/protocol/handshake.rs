//! Protocol headers, SASL and the open frame.

use super::event::{Event, SaslCode};
use super::frames::Stage;
use super::frames::{FRAME_BYTES_MAX, FRAME_BYTES_MIN};
use super::links::CHANNEL_MAX;
use super::{Awaiting, Protocol};
use crate::codec::{Field, Value, descriptor};
use crate::fault::{Fault, Result, condition};

const AMQP_HEADER: [u8; 8] = *b"AMQP\0\x01\0\0";
const SASL_HEADER: [u8; 8] = *b"AMQP\x03\x01\0\0";
/// The silence after which the port closes a connection. The peer is told half of it.
pub(crate) const IDLE_TIMEOUT_MS: u32 = 60_000;
const SOLE_CONNECTION: &str = "sole-connection-for-container";
const CAPABILITIES: [&str; 4] = [
    SOLE_CONNECTION,
    "ANONYMOUS-RELAY",
    "DELAYED_DELIVERY",
    "SHARED-SUBS",
];

impl Protocol {
    pub(super) fn read_header(&mut self, header: [u8; 8]) -> Result<()> {
        if header == AMQP_HEADER {
            self.output.protocol_header(&header);
            self.stage = Stage::Open;
        } else if header == SASL_HEADER && self.stage == Stage::FirstHeader {
            self.output.protocol_header(&header);
            let mechanisms = [Field::Symbols(&["PLAIN", "ANONYMOUS"])];
            self.output
                .frame(0, descriptor::SASL_MECHANISMS, &mechanisms);
            self.stage = Stage::SaslInit;
        } else {
            self.output.protocol_header(match self.stage {
                Stage::FirstHeader => &SASL_HEADER,
                _ => &AMQP_HEADER,
            });
            return Err(Fault::unsupported(match header {
                [b'A', b'M', b'Q', b'P', ..] => {
                    "The client speaks another version than AMQP 1.0, such as 0-9-1."
                }
                [0x16, 3, ..] => "The client uses TLS, but the port does not (amqp.tls).",
                _ => "The client does not speak AMQP 1.0. A JMS application needs Qpid JMS.",
            }));
        }
        Ok(())
    }

    pub(super) fn read_sasl_init(&mut self, frame: Value<'_>) -> Result<()> {
        let [mechanism, response] = frame.fields();
        match (mechanism.text()?, response.binary()?) {
            (Some("ANONYMOUS"), _) => self.send_sasl_outcome(SaslCode::Ok),
            (Some("PLAIN"), None | Some([])) => {
                self.output
                    .frame(0, descriptor::SASL_CHALLENGE, &[Field::Binary(&[])]);
                self.stage = Stage::SaslResponse;
            }
            (Some("PLAIN"), Some(response)) => self.read_plain(response),
            _ => self.send_sasl_outcome(SaslCode::Denied),
        }
        Ok(())
    }

    pub(super) fn read_sasl_response(&mut self, frame: Value<'_>) -> Result<()> {
        let [response] = frame.fields();
        self.read_plain(response.binary()?.unwrap_or_default());
        Ok(())
    }

    fn read_plain(&mut self, response: &[u8]) {
        let parts: Vec<_> = str::from_utf8(response)
            .unwrap_or_default()
            .split('\0')
            .collect();
        match parts[..] {
            [acting_as, user, password] if acting_as.is_empty() || acting_as == user => {
                let event = Event::Authenticate(user.to_owned(), password.to_owned());
                self.await_answer(Awaiting::Sasl, event);
            }
            _ => self.send_sasl_outcome(SaslCode::Denied),
        }
    }

    /// Answers [`Event::Authenticate`].
    pub(crate) fn finish_sasl(&mut self, code: SaslCode) {
        if self
            .awaiting
            .take_if(|it| matches!(it, Awaiting::Sasl))
            .is_some()
        {
            self.send_sasl_outcome(code);
        }
    }

    fn send_sasl_outcome(&mut self, code: SaslCode) {
        self.output
            .frame(0, descriptor::SASL_OUTCOME, &[Field::Ubyte(code as u8)]);
        match code {
            SaslCode::Ok => self.stage = Stage::AmqpHeader,
            SaslCode::Denied | SaslCode::TryAgain => self.stop(),
        }
    }

    pub(super) fn read_open(&mut self, frame: Value<'_>) -> Result<()> {
        let [container, _, frame_bytes, _, idle_ms, _, _, _, desired] = frame.fields();
        let frame_bytes = frame_bytes.uint()?.unwrap_or(u32::MAX) as usize;
        self.output.frame_bytes = frame_bytes.clamp(FRAME_BYTES_MIN, FRAME_BYTES_MAX);
        self.peer_idle_ms = idle_ms.uint()?.unwrap_or(0);
        let event = Event::Open {
            container: container.text()?.unwrap_or_default().to_owned(),
            is_sole: desired.symbols().any(|it| it == SOLE_CONNECTION),
        };
        self.await_answer(Awaiting::Open, event);
        Ok(())
    }

    /// Answers [`Event::Open`].
    pub(crate) fn accept_open(&mut self) {
        if self
            .awaiting
            .take_if(|it| matches!(it, Awaiting::Open))
            .is_some()
        {
            self.send_open(&[
                Field::Symbol("product"),
                Field::Str("Ottla"),
                Field::Symbol("version"),
                Field::Str(env!("CARGO_PKG_VERSION")),
            ]);
            self.stage = Stage::Frames;
        }
    }

    /// Answers [`Event::Open`] if another connection has the container id.
    pub(crate) fn refuse_container(&mut self, why: &str) {
        if self.stage == Stage::Open {
            let info = [
                Field::Symbol("invalid-field"),
                Field::Symbol("container-id"),
            ];
            self.refuse_open(Some(&Fault::new(condition::INVALID_FIELD, why)), &info);
            self.stop();
        }
    }

    pub(super) fn refuse_open(&mut self, fault: Option<&Fault>, info: &[Field<'_>]) {
        self.send_open(&[
            Field::Symbol("amqp:connection-establishment-failed"),
            Field::Bool(true),
        ]);
        self.send_close(fault, info);
    }

    fn send_open(&mut self, properties: &[Field<'_>]) {
        let fields = [
            Field::Str(&self.container),
            Field::Null,
            Field::Uint(FRAME_BYTES_MAX.try_into().expect("the limit is small")),
            Field::Ushort(CHANNEL_MAX),
            Field::Uint(IDLE_TIMEOUT_MS / 2),
            Field::Null,
            Field::Null,
            Field::Symbols(&CAPABILITIES),
            Field::Null,
            Field::Map(properties),
        ];
        self.output.frame(0, descriptor::OPEN, &fields);
    }
}
