//! AlterUserScramCredentials: sets and removes users' SCRAM credentials (KIP-554).

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to change SCRAM credentials, with at most one change per user.
    request AlterUserScramCredentials AlterUserScramCredentialsRequest -> AlterUserScramCredentialsResponse {
        /// Credentials to remove.
        deletions: Vec<ScramCredentialDeletion> [0..],
        /// Credentials to set.
        upsertions: Vec<ScramCredentialUpsertion> [0..],
    }

    /// A credential to remove.
    part ScramCredentialDeletion {
        /// The user name.
        name: Text [0..] [is Local],
        /// The SCRAM mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [0..],
    }

    /// A credential to set.
    part ScramCredentialUpsertion {
        /// The user name.
        name: Text [0..] [is Local],
        /// The SCRAM mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [0..],
        /// The number of hash iterations.
        iterations: i32 [0..],
        /// The salt.
        salt: Bytes [0..],
        /// The salted and hashed password.
        salted_password: Bytes [0..],
    }

    /// The results of the credential changes.
    response AlterUserScramCredentials AlterUserScramCredentialsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// One result for each user.
        results: Vec<AlterUserScramCredentialsResult> [0..],
    }

    /// The result for one user.
    part AlterUserScramCredentialsResult {
        /// The user name.
        user: Text [0..] [is Local],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
