//! AlterUserScramCredentials: sets and removes the passwords of users (KIP-554).

use bytes::Bytes;

use crate::protocol::error_code::ErrorCode;
use crate::protocol::value::Text;
use crate::protocol::wire::message;

message! {
    /// The changes; one at most for each user.
    request AlterUserScramCredentials AlterUserScramCredentialsRequest -> AlterUserScramCredentialsResponse {
        /// Credentials to remove.
        deletions: Vec<ScramCredentialDeletion> [0..],
        /// Credentials to set.
        upsertions: Vec<ScramCredentialUpsertion> [0..],
    }

    /// A credential to remove.
    part ScramCredentialDeletion {
        /// The user.
        name: Text [0..],
        /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
        mechanism: i8 [0..],
    }

    /// A credential to set.
    part ScramCredentialUpsertion {
        /// The user.
        name: Text [0..],
        /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
        mechanism: i8 [0..],
        /// Rounds of the hash.
        iterations: i32 [0..],
        /// The salt.
        salt: Bytes [0..],
        /// The password after those rounds.
        salted_password: Bytes [0..],
    }

    /// What became of the changes.
    response AlterUserScramCredentials AlterUserScramCredentialsResponse {
        /// For how many milliseconds a quota delays the client.
        throttle_time_ms: i32 [0..],
        /// One result for each user.
        results: Vec<AlterUserScramCredentialsResult> [0..],
    }

    /// What became of one user's change.
    part AlterUserScramCredentialsResult {
        /// The user.
        user: Text [0..],
        /// What went wrong, if anything.
        error_code: ErrorCode [0..],
        /// The error in words, if there is one.
        error_message: Option<Text> [0..] [null 0..],
    }
}
