//! AMQP frames and messages.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| ottla_amqp::test_kit::fuzz_frames(data));
