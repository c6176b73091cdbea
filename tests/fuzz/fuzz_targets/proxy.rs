//! The PROXY protocol header.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| ottla_security::fuzzing::proxy(data));
