//! DescribeUserScramCredentials: lists users' SCRAM credentials (KIP-554).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe users' SCRAM credentials.
    request DescribeUserScramCredentials DescribeUserScramCredentialsRequest -> DescribeUserScramCredentialsResponse {
        /// The users to describe, or null or empty for all users.
        users: Option<Vec<UserName>> [0..] [null 0..] [or Some(Vec::new())],
    }

    /// A user to describe.
    part UserName {
        /// The user name.
        name: Text [0..] [is Local],
    }

    /// The SCRAM credentials of the requested users.
    response DescribeUserScramCredentials DescribeUserScramCredentialsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// One result for each user.
        results: Vec<DescribeUserScramCredentialsResult> [0..],
    }

    /// The SCRAM credentials of one user.
    part DescribeUserScramCredentialsResult {
        /// The user name.
        user: Text [0..] [is Local],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The user's credentials.
        credential_infos: Vec<CredentialInfo> [0..],
    }

    /// The non-secret properties of a SCRAM credential.
    part CredentialInfo {
        /// The SCRAM mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [0..],
        /// The number of hash iterations.
        iterations: i32 [0..],
    }
}
