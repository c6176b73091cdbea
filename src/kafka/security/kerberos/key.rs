//! Keys of the supported encryption types: AES with SHA-1 (RFC 3962).

use picky_krb::crypto::CipherSuite;
use picky_krb::crypto::aes::{AesSize, checksum_sha_aes};
use ring::rand::SecureRandom as _;
use subtle::ConstantTimeEq as _;

const AES128: i64 = 17;
const AES256: i64 = 18;
/// The names of the supported encryption types, for messages.
pub(super) const SUPPORTED: &str = "aes256-cts-hmac-sha1-96 or aes128-cts-hmac-sha1-96";
/// The length of a checksum, which also ends each ciphertext.
pub(super) const CHECKSUM_BYTES: usize = 12;

/// A key of a supported type. Its length determines the type.
#[derive(Clone)]
pub(super) struct Key(Vec<u8>);

/// Returns the name of an encryption type.
pub(super) fn type_name(encryption_type: i64) -> String {
    let name = match encryption_type {
        1..=3 => "des-cbc",
        16 => "des3-cbc-sha1",
        AES128 => "aes128-cts-hmac-sha1-96",
        AES256 => "aes256-cts-hmac-sha1-96",
        19 => "aes128-cts-hmac-sha256-128",
        20 => "aes256-cts-hmac-sha384-192",
        23 | 24 => "rc4-hmac",
        25 | 26 => "camellia-cts-cmac",
        other => return format!("number {other}"),
    };
    name.to_owned()
}

pub(super) const fn is_supported(encryption_type: i64) -> bool {
    matches!(encryption_type, AES128 | AES256)
}

/// Fills `bytes` from the operating system's random source.
pub(super) fn randomize(bytes: &mut [u8]) {
    let random = ring::rand::SystemRandom::new();
    random
        .fill(bytes)
        .expect("the system random source is available");
}

impl Key {
    /// Returns `None` if the type is not supported, or the length does not fit it.
    pub(super) fn new(encryption_type: i64, bytes: &[u8]) -> Option<Self> {
        matches!((encryption_type, bytes.len()), (AES128, 16) | (AES256, 32))
            .then(|| Self(bytes.to_vec()))
    }

    /// Returns a random key of the same type.
    pub(super) fn draw_another(&self) -> Self {
        let mut other = self.clone();
        randomize(&mut other.0);
        other
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn encryption_type(&self) -> u32 {
        u32::from(&self.algorithms().0)
    }

    fn algorithms(&self) -> (CipherSuite, AesSize) {
        match self.0.len() {
            16 => (CipherSuite::Aes128CtsHmacSha196, AesSize::Aes128),
            _ => (CipherSuite::Aes256CtsHmacSha196, AesSize::Aes256),
        }
    }

    pub(super) fn encrypt(&self, usage: i32, plaintext: &[u8]) -> Vec<u8> {
        let encrypted = self
            .algorithms()
            .0
            .cipher()
            .encrypt(&self.0, usage, plaintext);
        encrypted.expect("the key has the right length")
    }

    /// Returns `None` if the ciphertext was altered or is for another key.
    pub(super) fn decrypt(&self, usage: i32, ciphertext: &[u8]) -> Option<Vec<u8>> {
        // The library's own comparison of the checksum does not take constant time.
        let cipher = self.algorithms().0.cipher();
        let parts = cipher
            .decrypt_no_checksum(&self.0, usage, ciphertext)
            .ok()?;
        let signed = [&parts.confounder[..], &parts.plaintext].concat();
        let expected = cipher.encryption_checksum(&self.0, usage, &signed).ok()?;
        bool::from(expected.ct_eq(&parts.checksum)).then_some(parts.plaintext)
    }

    pub(super) fn checksum(&self, usage: i32, data: &[u8]) -> Vec<u8> {
        let checksum = checksum_sha_aes(&self.0, usage, data, &self.algorithms().1);
        checksum.expect("the key has the right length")
    }
}
