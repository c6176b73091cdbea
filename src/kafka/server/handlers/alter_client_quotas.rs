//! AlterClientQuotas: sets and removes quotas (KIP-546). The changes to one entity are applied
//! atomically.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ottla_protocol::messages::alter_client_quotas::{
    AlterClientQuotasEntry, AlterClientQuotasResult, OpData,
};
use ottla_protocol::messages::describe_client_quotas::EntityData;
use ottla_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_state::access::{Access, AccessChange, Entity, EntityType, Operation, Quota, Rate};

use super::access::{self, check_name, invalid, too_many};
use super::alter::{self, ApiError, Outcome, denied};
use crate::call::Call;

type QuotaAlteration = Result<(Entity, Vec<(Quota, Option<Rate>)>), ApiError>;

/// Handles one AlterClientQuotas request.
pub async fn handle(call: &Call, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let outcomes = alter(call, &request)
        .await
        .unwrap_or_else(|why| vec![Err(why); request.entries.len()]);
    // Return only one result for an entity that is listed more than once.
    let mut seen = BTreeSet::new();
    let part = |part: &EntityData| (part.entity_type.clone(), part.entity_name.clone());
    let is_first = |(entry, _): &(AlterClientQuotasEntry, Outcome)| {
        seen.insert(BTreeSet::from_iter(entry.entity.iter().map(part)))
    };
    let entries = request
        .entries
        .into_iter()
        .zip(outcomes)
        .filter(is_first)
        .map(|(entry, outcome)| {
            let (error_code, error_message) = alter::into_result(call, outcome);
            AlterClientQuotasResult {
                error_code,
                error_message,
                entity: entry.entity,
            }
        });
    AlterClientQuotasResponse {
        entries: entries.collect(),
        ..Default::default()
    }
}

async fn alter(call: &Call, request: &AlterClientQuotasRequest) -> Result<Vec<Outcome>, ApiError> {
    call.check_cluster(Operation::AlterConfigs)
        .map_err(denied)?;
    let mut wanted: Vec<QuotaAlteration> = request
        .entries
        .iter()
        .map(|entry| {
            parse_entry(entry)
                .and_then(|it| check_entity(call, &it.0).map(|()| it))
                .map_err(invalid)
        })
        .collect();
    let mut counts: BTreeMap<Entity, usize> = BTreeMap::new();
    wanted
        .iter()
        .flatten()
        .for_each(|(entity, _)| *counts.entry(entity.clone()).or_default() += 1);
    for one in wanted
        .iter_mut()
        .filter(|one| one.as_ref().is_ok_and(|(entity, _)| counts[entity] > 1))
    {
        *one = Err(invalid("Ignoring duplicate entity"));
    }

    let decide = |access: &Access| {
        let (known, mut changes) = (&access.quotas, Vec::new());
        for (entity, rates) in wanted.iter().flatten().filter(|_| !request.validate_only) {
            let news = rates
                .iter()
                .filter(|(quota, rate)| known.get(entity, *quota) != *rate);
            changes.extend(
                news.map(|(quota, rate)| AccessChange::Quota(entity.clone(), *quota, *rate)),
            );
        }
        let new = wanted
            .iter()
            .flatten()
            .filter(|(entity, _)| !known.0.contains_key(entity))
            .count();
        if known.0.len() + new > access::entries_max(call) {
            Err(too_many("entities with quotas", access::entries_max(call)))
        } else {
            Ok((changes, ()))
        }
    };
    let made = access::commit_access_changes(call, decide).await;
    Ok(wanted
        .into_iter()
        .map(|one| one.and(made.clone()))
        .collect())
}

/// The quota changes for one entity. A rate of `None` removes the quota.
type Rates = Vec<(Quota, Option<Rate>)>;

/// Validates the changes to one entity.
///
/// # Errors
/// Returns why the entity or one of its quotas is invalid.
pub fn parse_entry(entry: &AlterClientQuotasEntry) -> Result<(Entity, Rates), String> {
    let (entity, mut seen, mut rates) = (entity(&entry.entity)?, BTreeSet::new(), Vec::new());
    for op in &entry.ops {
        check_name(&op.key)?;
        if !seen.insert(&op.key) {
            return Err(format!("Duplicate quota key {}", op.key));
        }
        let is_of_address = entity.contains_key(&EntityType::Ip);
        match Quota::from_name(&op.key)
            .filter(|quota| (*quota == Quota::Connections) == is_of_address)
        {
            Some(quota) => rates.push((quota, rate(quota, op)?)),
            None if op.remove => {}
            None => return Err(format!("Invalid configuration key {}", op.key)),
        }
    }
    Ok((entity, rates))
}

fn entity(parts: &[EntityData]) -> Result<Entity, String> {
    let mut entity = Entity::new();
    for EntityData {
        entity_type,
        entity_name,
    } in parts
    {
        entity_name
            .iter()
            .chain([entity_type])
            .try_for_each(|name| check_name(name))?;
        let kind = EntityType::from_name(entity_type);
        let kind =
            kind.ok_or_else(|| format!("Unhandled client quota entity type: {entity_type}"))?;
        let name = match entity_name.as_deref() {
            Some("") => return Err(format!("Empty {kind} not supported")),
            Some(address) if kind == EntityType::Ip => match address.parse::<IpAddr>() {
                Ok(address) => Some(address.to_canonical().to_string()),
                Err(_) => return Err(format!("{address} is not a valid IP address.")),
            },
            name => name.map(str::to_owned),
        };
        if entity.insert(kind, name).is_some() {
            return Err(format!(
                "Entity type {kind} cannot appear more than once in an entity"
            ));
        }
    }
    match entity.len() {
        0 => Err("Invalid empty client quota entity".to_owned()),
        2.. if entity.contains_key(&EntityType::Ip) => Err("Invalid quota entity combination, IP \
                                                            entity should not be combined with \
                                                            User or ClientId"
            .to_owned()),
        _ => Ok(entity),
    }
}

fn rate(quota: Quota, op: &OpData) -> Result<Option<Rate>, String> {
    if op.remove {
        return Ok(None);
    }
    let rate =
        Rate::new(op.value).ok_or_else(|| format!("Quota {quota} must be greater than 0"))?;
    match quota {
        Quota::RequestTime | Quota::Mutations => Ok(Some(rate)),
        Quota::Connections if op.value > f64::from(i32::MAX) => Err(format!(
            "Proposed value for {quota} is too large for an INT."
        )),
        _ if op.value > i64::MAX as f64 => Err(format!(
            "Proposed value for {quota} is too large for a LONG."
        )),
        _ if op.value.fract() > 0.0 => Err(format!("{quota} cannot be a fractional value.")),
        _ => Ok(Some(rate)),
    }
}

fn check_entity(call: &Call, entity: &Entity) -> Result<(), String> {
    if entity.contains_key(&EntityType::Ip) && !call.namespace().is_empty() {
        return Err("A quota on an IP address applies before authentication, so only the operator can set one.".to_owned());
    }
    entity
        .get(&EntityType::User)
        .into_iter()
        .flatten()
        .try_for_each(|it| access::check_user(call, it))
}
