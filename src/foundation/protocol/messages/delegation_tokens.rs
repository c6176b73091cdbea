//! The four APIs that create, renew, expire and describe delegation tokens (KIP-48).

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request for a new token.
    request CreateDelegationToken CreateDelegationTokenRequest -> CreateDelegationTokenResponse {
        /// The principal type of the owner, or null if the client is the owner.
        owner_principal_type: Option<Text> [3..] [null 3..] [or Some(Text::default())],
        /// The name of the owner. Null or empty if the client is the owner.
        owner_principal_name: Option<Text> [3..] [null 3..] [or Some(Text::default())] [is User],
        /// The other principals that may renew or expire the token.
        renewers: Vec<TokenPrincipal> [0..],
        /// The token's maximum lifetime in milliseconds, or -1 for the broker's maximum.
        max_lifetime_ms: i64 [0..],
    }

    /// The new token.
    response CreateDelegationToken CreateDelegationTokenResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The principal type of the owner.
        principal_type: Text [0..],
        /// The name of the owner.
        principal_name: Text [0..] [is User],
        /// The principal type of the client that requested the token.
        token_requester_principal_type: Text [3..] [ignorable],
        /// The name of the client that requested the token.
        token_requester_principal_name: Text [3..] [ignorable] [is User],
        /// The time at which the token was created.
        issue_timestamp_ms: i64 [0..],
        /// The time at which the token expires unless it is renewed.
        expiry_timestamp_ms: i64 [0..],
        /// The time beyond which the token cannot be renewed.
        max_timestamp_ms: i64 [0..],
        /// The token ID, which is the SCRAM user name.
        token_id: Text [0..],
        /// The token's HMAC, whose Base64 encoding is the SCRAM password.
        hmac: Bytes [0..],
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
    }

    /// A request to extend a token's life.
    request RenewDelegationToken RenewDelegationTokenRequest -> RenewDelegationTokenResponse {
        /// The token's HMAC.
        hmac: Bytes [0..],
        /// The time from now until the new expiry in milliseconds, or -1 for the default.
        renew_period_ms: i64 [0..],
    }

    /// The outcome of a renewal.
    response RenewDelegationToken RenewDelegationTokenResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The token's new expiry time.
        expiry_timestamp_ms: i64 [0..],
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
    }

    /// A request to end a token's life.
    request ExpireDelegationToken ExpireDelegationTokenRequest -> ExpireDelegationTokenResponse {
        /// The token's HMAC.
        hmac: Bytes [0..],
        /// The time from now until the expiry in milliseconds. A negative time deletes the token.
        expiry_time_period_ms: i64 [0..],
    }

    /// The outcome of an expiration.
    response ExpireDelegationToken ExpireDelegationTokenResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The token's new expiry time.
        expiry_timestamp_ms: i64 [0..],
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
    }

    /// A request to list tokens.
    request DescribeDelegationToken DescribeDelegationTokenRequest
        -> DescribeDelegationTokenResponse {
        /// The principals whose tokens to list, or null for all.
        owners: Option<Vec<TokenPrincipal>> [0..] [null 0..] [or Some(Vec::new())],
    }

    /// The tokens that the client may see.
    response DescribeDelegationToken DescribeDelegationTokenResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The tokens.
        tokens: Vec<DescribedDelegationToken> [0..],
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
    }

    /// One token.
    part DescribedDelegationToken {
        /// The principal type of the owner.
        principal_type: Text [0..],
        /// The name of the owner.
        principal_name: Text [0..] [is User],
        /// The principal type of the client that requested the token.
        token_requester_principal_type: Text [3..] [ignorable],
        /// The name of the client that requested the token.
        token_requester_principal_name: Text [3..] [ignorable] [is User],
        /// The time at which the token was created.
        issue_timestamp: i64 [0..],
        /// The time at which the token expires unless it is renewed.
        expiry_timestamp: i64 [0..],
        /// The time beyond which the token cannot be renewed.
        max_timestamp: i64 [0..],
        /// The token ID.
        token_id: Text [0..],
        /// The token's HMAC.
        hmac: Bytes [0..],
        /// The other principals that may renew or expire the token.
        renewers: Vec<TokenPrincipal> [0..],
    }

    /// An owner or a renewer.
    part TokenPrincipal {
        /// The principal type, which must be `User`.
        principal_type: Text [0..],
        /// The user name.
        principal_name: Text [0..] [is User],
    }
}
