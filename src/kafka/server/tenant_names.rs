//! Translates the names in a message between a tenant's clients and the stored form (decision 50).

use std::borrow::Cow;

use ottla_base::namespace::{self, MARK, qualify, split, strip_from_message, tenant_of};
use ottla_protocol::names::{NameKind, NameVisitor};
use ottla_protocol::value::Text;
use ottla_protocol::wire::Wire;

const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;
/// Coordinators store names with a 16-bit length.
const STORED_BYTES_MAX: usize = i16::MAX as usize;

/// Returns whether the field is stored with a namespace.
fn has_namespace(kind: NameKind, name: &Text) -> bool {
    match kind {
        NameKind::Key | NameKind::Resource(GROUP_RESOURCE) => true,
        NameKind::Topic | NameKind::Resource(TOPIC_RESOURCE) => !name.is_empty(),
        _ => false,
    }
}

/// Returns whether the default tenant's name is certainly stored as it is.
fn is_plain(namespace: &str, name: &Text) -> bool {
    namespace.is_empty() && name.bytes().first() != Some(&MARK)
}

/// Converts a request's names to the stored form. Returns `false` if one is too long for that.
///
/// `takes_stored` tells whether a client of the default tenant may name other tenants' resources.
pub(crate) fn qualify_all(
    request: &mut impl Wire,
    version: i16,
    namespace: &str,
    takes_stored: &dyn Fn() -> bool,
) -> bool {
    let mut fits = true;
    let visit = &mut |kind, name: &mut Text| {
        if is_plain(namespace, name) {
            return;
        }
        if kind == NameKind::User && !namespace.is_empty() && !name.is_empty() {
            *name = format!("{name}@{}", tenant_of(namespace)).into();
        } else if has_namespace(kind, name)
            && (!namespace.is_empty() || split(name).0.is_empty() || !takes_stored())
            && let Cow::Owned(stored) = qualify(namespace, name)
        {
            fits &= stored.len() <= STORED_BYTES_MAX;
            *name = stored.into();
        }
    };
    request.visit_names(NameKind::Plain, &mut NameVisitor { version, visit });
    fits
}

/// Converts a response's names for the client. Returns `false` if one belongs to another tenant,
/// which only the default tenant's operators may see.
pub(crate) fn localize_all(response: &mut impl Wire, version: i16, namespace: &str) -> bool {
    let mut is_own = true;
    let visit = &mut |kind, name: &mut Text| match kind {
        _ if name.is_empty() => {}
        NameKind::Message => {
            if let Cow::Owned(stripped) = strip_from_message(namespace, name) {
                *name = stripped.into();
            }
        }
        _ if is_plain(namespace, name) => {}
        NameKind::Cluster => *name = namespace::cluster_id(namespace, name).into_owned().into(),
        NameKind::User if !namespace.is_empty() => match name.rsplit_once('@') {
            Some((user, tenant)) if tenant == tenant_of(namespace) => *name = user.into(),
            _ => is_own = false,
        },
        _ if !has_namespace(kind, name) => {}
        _ if !namespace.is_empty() => is_own &= name.remove_prefix(namespace),
        _ => {
            if let ("", local) = split(name) {
                *name = local.into();
            }
        }
    };
    response.visit_names(NameKind::Plain, &mut NameVisitor { version, visit });
    is_own
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::list_groups::ListedGroup;
    use ottla_protocol::messages::{DeleteGroupsRequest, ListGroupsResponse};

    use super::*;

    const ACME: &str = "@acme.00000001/";

    fn stored(namespace: &str, name: &str, takes_stored: bool) -> Option<String> {
        let mut request = DeleteGroupsRequest {
            groups_names: vec![name.into()],
        };
        qualify_all(&mut request, 2, namespace, &|| takes_stored)
            .then(|| request.groups_names[0].to_string())
    }

    fn shown(namespace: &str, name: &str) -> Option<String> {
        let group = ListedGroup {
            group_id: name.into(),
            ..Default::default()
        };
        let mut response = ListGroupsResponse {
            groups: vec![group],
            ..Default::default()
        };
        localize_all(&mut response, 4, namespace).then(|| response.groups[0].group_id.to_string())
    }

    #[test]
    fn a_name_of_the_stored_form_reaches_another_tenant_only_for_the_operator() {
        let foreign = "@other.00000002/billing";
        for namespace in ["", ACME] {
            let own = stored(namespace, foreign, false).unwrap();
            assert_eq!(split(&own), (namespace, foreign));
            assert_eq!(shown(namespace, &own).unwrap(), foreign);
        }
        assert_eq!(stored("", foreign, true).unwrap(), foreign);
        assert_eq!(stored(ACME, "", false).unwrap(), ACME);
        assert_eq!(stored(ACME, &"g".repeat(STORED_BYTES_MAX), false), None);
    }

    #[test]
    fn a_response_with_the_name_of_another_tenant_is_not_sent() {
        assert_eq!(shown(ACME, "@other.00000002/billing"), None);
        assert_eq!(shown(ACME, "billing"), None);
    }
}
