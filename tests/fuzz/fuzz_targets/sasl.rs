//! The messages of SCRAM and OAUTHBEARER.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| ottla_security::fuzzing::sasl(data));
