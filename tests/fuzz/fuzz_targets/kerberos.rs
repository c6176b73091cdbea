//! Kerberos tokens, the parts inside their encryption, and keytabs.

#![no_main]

use std::sync::LazyLock;

use ottla_security::fuzzing::{kerberos, kerberos_seeds};

static SEEDS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(kerberos_seeds);

libfuzzer_sys::fuzz_target!(|data: &[u8]| kerberos(data));

// Random bytes are rarely valid DER, so every hundredth mutation starts from a valid message.
libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    match SEEDS.get(seed as usize % (100 * SEEDS.len())).filter(|it| it.len() <= max_size) {
        Some(valid) => {
            data[..valid.len()].copy_from_slice(valid);
            valid.len()
        }
        None => libfuzzer_sys::fuzzer_mutate(data, size, max_size),
    }
});
