//! DescribeClientQuotas: lists the configured quotas by entity (KIP-546).

use std::collections::BTreeMap;
use std::net::IpAddr;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_client_quotas::{
    ComponentData, EntityData, EntryData, ValueData,
};
use ottla_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use ottla_state::access::{Entity, EntityType, Operation, Quota, Rate};

use super::access::{check_name, invalid};
use super::alter::{self, ApiError};
use crate::call::Call;

const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// The components that an entity must have. `None` matches any name, `Some(None)` matches the
/// default entity, and `Some(Some(name))` matches that name.
type Filter = BTreeMap<EntityType, Option<Option<String>>>;

/// Handles one DescribeClientQuotas request.
pub async fn handle(
    call: &Call,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err(error_code) = call.check_cluster(Operation::DescribeConfigs) {
        return DescribeClientQuotasResponse {
            error_code,
            entries: None,
            ..Default::default()
        };
    }
    let filter = match filter(&request.components) {
        Ok(filter) => filter,
        Err(why) => {
            let (error_code, error_message) = alter::into_result(call, Err(why));
            return DescribeClientQuotasResponse {
                error_code,
                error_message,
                entries: None,
                ..Default::default()
            };
        }
    };

    let fits = |entity: &Entity| {
        let has = |(kind, wanted): (&EntityType, &Option<Option<String>>)| {
            entity
                .get(kind)
                .is_some_and(|name| wanted.as_ref().is_none_or(|wanted| wanted == name))
        };
        filter.iter().all(has) && (!request.strict || entity.len() == filter.len())
    };
    let entries = call.context.controller.read(|controller| {
        controller
            .access_in(call.namespace())
            .quotas
            .0
            .iter()
            .filter(|(entity, _)| fits(entity))
            .map(to_entry_data)
            .collect()
    });
    DescribeClientQuotasResponse {
        error_message: Some("".into()),
        entries: Some(entries),
        ..Default::default()
    }
}

fn filter(components: &[ComponentData]) -> Result<Filter, ApiError> {
    let mut filter = Filter::new();
    for ComponentData {
        entity_type,
        match_type,
        match_name,
    } in components
    {
        check_name(entity_type).map_err(invalid)?;
        let kind = match EntityType::from_name(entity_type) {
            Some(kind) => kind,
            None if entity_type.is_empty() => return Err(invalid("Invalid empty entity type.")),
            None => {
                return Err((
                    ErrorCode::UNSUPPORTED_VERSION,
                    format!("Unsupported entity type {entity_type}"),
                ));
            }
        };
        let wanted = match (*match_type, match_name.as_deref()) {
            (EXACT, Some(name)) => {
                let address = name
                    .parse::<IpAddr>()
                    .ok()
                    .filter(|_| kind == EntityType::Ip);
                Some(Some(address.map_or_else(
                    || name.to_owned(),
                    |address| address.to_canonical().to_string(),
                )))
            }
            (DEFAULT, None) => Some(None),
            (ANY, None) => None,
            (EXACT, None) => {
                return Err(invalid(
                    "Request specified MATCH_TYPE_EXACT, but set match string to null.",
                ));
            }
            (DEFAULT, _) => {
                return Err(invalid(
                    "Request specified MATCH_TYPE_DEFAULT, but also specified a match string.",
                ));
            }
            (ANY, _) => {
                return Err(invalid(
                    "Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.",
                ));
            }
            (other, _) => return Err(invalid(format!("Unknown match type {other}"))),
        };
        if filter.insert(kind, wanted).is_some() {
            return Err(invalid(format!(
                "Entity type {kind} cannot appear more than once in the filter."
            )));
        }
    }
    if filter.len() > 1 && filter.contains_key(&EntityType::Ip) {
        return Err(invalid(
            "Invalid entity filter component combination. IP filter component should not be used \
             with user or clientId filter component.",
        ));
    }
    Ok(filter)
}

fn to_entry_data((entity, rates): (&Entity, &BTreeMap<Quota, Rate>)) -> EntryData {
    let part = |(kind, name): (&EntityType, &Option<String>)| EntityData {
        entity_type: kind.name().into(),
        entity_name: name.as_deref().map(Into::into),
    };
    let values = rates.iter().map(|(quota, rate)| ValueData {
        key: quota.name().into(),
        value: rate.get(),
    });
    EntryData {
        entity: entity.iter().map(part).collect(),
        values: values.collect(),
    }
}
