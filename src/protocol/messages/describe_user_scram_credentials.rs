//! DescribeUserScramCredentials: lists users with passwords (KIP-554).

use crate::protocol::error_code::ErrorCode;
use crate::protocol::value::Text;
use crate::protocol::wire::message;

message! {
    /// Which users are wanted.
    request DescribeUserScramCredentials DescribeUserScramCredentialsRequest -> DescribeUserScramCredentialsResponse {
        /// The users; null or none for all.
        users: Option<Vec<UserName>> [0..] [null 0..] [or Some(Vec::new())],
    }

    /// One user.
    part UserName {
        /// The name.
        name: Text [0..],
    }

    /// The users.
    response DescribeUserScramCredentials DescribeUserScramCredentialsResponse {
        /// For how many milliseconds a quota delays the client.
        throttle_time_ms: i32 [0..],
        /// What went wrong, if anything.
        error_code: ErrorCode [0..],
        /// The error in words, if there is one.
        error_message: Option<Text> [0..] [null 0..],
        /// One result for each user.
        results: Vec<DescribeUserScramCredentialsResult> [0..],
    }

    /// What one user has.
    part DescribeUserScramCredentialsResult {
        /// The name.
        user: Text [0..],
        /// What went wrong, if anything.
        error_code: ErrorCode [0..],
        /// The error in words, if there is one.
        error_message: Option<Text> [0..] [null 0..],
        /// The credentials.
        credential_infos: Vec<CredentialInfo> [0..],
    }

    /// What is not secret of a credential.
    part CredentialInfo {
        /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
        mechanism: i8 [0..],
        /// Rounds of the hash.
        iterations: i32 [0..],
    }
}
