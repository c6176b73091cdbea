//! Parses, lists and alters client quotas.

use ottla_client::{Client, ClientError};
use ottla_config::lenient;
use ottla_notation::value;
use ottla_protocol::messages::alter_client_quotas::AlterClientQuotasEntry;
use ottla_protocol::messages::describe_client_quotas::{EntityData, EntryData};
use ottla_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use ottla_state::access::{Quota, Rate};

/// Parses a quota rate: a number above 0, without a unit.
pub fn rate(text: &str) -> Result<f64, String> {
    let rate = lenient::unquoted(text).parse().ok().and_then(Rate::new);
    rate.map(Rate::get)
        .ok_or_else(|| "expected a number above 0, without a unit".to_owned())
}

/// Parses the name of a quota.
pub fn quota(text: &str) -> Result<Quota, String> {
    value::find_word(Quota::ALL.iter().map(|quota| (quota.name(), *quota)), text)
}

/// Returns the quotas whose entity contains all of `parts`.
pub async fn describe(
    client: &mut Client,
    parts: &[EntityData],
) -> Result<Vec<EntryData>, ClientError> {
    let response = client
        .call_any(&DescribeClientQuotasRequest {
            components: Vec::new(),
            strict: false,
        })
        .await?;
    ClientError::check(
        "listing quotas",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    let all = response.entries.into_iter().flatten();
    Ok(all
        .filter(|entry| parts.iter().all(|part| entry.entity.contains(part)))
        .collect())
}

/// Changes the quotas of one entity, or only validates the change. `what` describes the operation
/// in errors.
pub async fn alter(
    client: &mut Client,
    entry: AlterClientQuotasEntry,
    validate_only: bool,
    what: &str,
) -> Result<(), ClientError> {
    let results = client
        .call_controller(&AlterClientQuotasRequest {
            entries: vec![entry],
            validate_only,
        })
        .await?
        .entries;
    results.iter().try_for_each(|result| {
        ClientError::check(what, result.error_code, result.error_message.as_deref())
    })
}
