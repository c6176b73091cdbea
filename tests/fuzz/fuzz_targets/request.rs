//! Whole frames from an untrusted peer: header and body of any API and version, and responses that a client would read.
//!
//! What is decoded must be the same after it is encoded and decoded again.

#![no_main]

#[path = "../../integration/codec/every.rs"]
mod every;

use bytes::Bytes;
use every::{Visit, both_messages};
use libfuzzer_sys::fuzz_target;
use ottla_protocol::frame::{decode_body, request_size, write_body};
use ottla_protocol::header::{RequestHeader, decode_response_header};
use ottla_protocol::primitive::Writer;
use ottla_protocol::wire::Message;

struct ReadsBack(Bytes);

impl Visit for ReadsBack {
    fn message<M: Message>(&mut self, version: i16) {
        let Ok(message) = decode_body::<M>(self.0.clone(), version) else { return };
        let mut writer = Writer::default();
        write_body(&mut writer, &message, version).expect("what was read can be written");
        let written = Bytes::from(writer.into_chunks().concat());
        let read = decode_body::<M>(written, version).expect("what was written can be read");
        if read != message {
            // A NaN is unequal to itself, but prints the same.
            let printed = format!("{message:?}");
            assert!(printed.contains(": NaN"), "{read:?} differs from {printed}");
            assert_eq!(format!("{read:?}"), printed);
        }
    }
}

fuzz_target!(|data: &[u8]| {
    if let Some(front) = data.first_chunk() {
        let _ = request_size(*front, 100 << 20);
    }
    let Ok((header, body)) = RequestHeader::decode(Bytes::copy_from_slice(data)) else { return };
    let _ = decode_response_header(body.clone(), header.api, header.version);
    both_messages(&mut ReadsBack(body), header.api, header.version);
});
