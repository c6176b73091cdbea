use ottla_base::ids::BrokerId;
use proptest::prelude::*;

use super::Operation::{All, AlterConfigs, Describe, DescribeConfigs, Read, Write};
use super::Pattern::{Literal, Prefixed};
use super::Permission::{Allow, Deny};
use super::*;
use crate::state_codec::{Reader, Writer};

fn acl(permission: Permission, operation: Operation, pattern: Pattern, name: &str) -> Acl {
    let (principal, host) = ("User:ann".to_owned(), "*".to_owned());
    Acl {
        resource_type: ResourceType::Topic,
        name: name.to_owned(),
        pattern,
        principal,
        host,
        operation,
        permission,
    }
}

fn set(all: impl IntoIterator<Item = Acl>) -> Acls {
    let mut acls = Acls::default();
    all.into_iter().for_each(|acl| _ = acls.insert(acl));
    acls
}

fn ann(address: &str) -> Client<'static> {
    Client {
        principal: "User:ann",
        address: address.parse().unwrap(),
    }
}

#[test]
fn deny_overrides_allow_and_only_allow_acls_imply_other_operations() {
    let acls = set([
        acl(Allow, Read, Prefixed, "pay"),
        acl(Deny, Read, Literal, "payroll"),
        acl(Allow, AlterConfigs, Literal, "*"),
        Acl {
            principal: "User:*".to_owned(),
            ..acl(Deny, All, Prefixed, "pay.secret")
        },
    ]);
    let may = |operation, name| acls.allows(ann("127.0.0.1"), operation, ResourceType::Topic, name);
    assert!(may(Read, "payments") && may(Describe, "payments") && may(DescribeConfigs, "any"));
    assert!(!may(Read, "payroll") && may(Describe, "payroll"));
    assert!(!may(Write, "payments") && !may(Read, "pa") && !may(DescribeConfigs, "pay.secrets"));
    assert!(!acls.allows(ann("127.0.0.1"), Read, ResourceType::Group, "payments"));
}

#[test]
fn acl_hosts_match_ip_addresses_and_cidr_ranges_in_any_notation() {
    for (host, inside, outside) in [
        ("10.0.0.0/8", "10.255.0.1", "11.0.0.0"),
        ("10.0.0.0/8", "::ffff:10.0.0.1", "::1"),
        ("0:0:0:0:0:0:0:1", "::1", "::2"),
        ("2001:db8::/32", "2001:db8::7", "2001:db9::"),
        ("127.0.0.1", "::ffff:127.0.0.1", "127.0.0.2"),
    ] {
        let acls = set([Acl {
            host: host.to_owned(),
            ..acl(Allow, Read, Literal, "a")
        }]);
        let may = |address| acls.allows(ann(address), Read, ResourceType::Topic, "a");
        assert!(may(inside) && !may(outside), "{host}");
    }
    for host in ["", "localhost", "10.0.0.0/33", "10.0.0.*"] {
        assert!(
            Acl {
                host: host.to_owned(),
                ..acl(Deny, Read, Literal, "a")
            }
            .check()
            .is_err(),
            "{host}"
        );
    }
}

#[test]
fn authorizing_by_resource_type_needs_an_allow_acl_that_no_deny_acl_covers() {
    let some =
        |all: &[Acl]| set(all.to_vec()).allows_some(ann("127.0.0.1"), Write, ResourceType::Topic);
    assert!(
        !some(&[])
            && !some(&[acl(Allow, Read, Literal, "a")])
            && some(&[acl(Allow, All, Literal, "a")])
    );
    assert!(some(&[
        acl(Allow, Write, Prefixed, "a"),
        acl(Deny, Write, Literal, "a")
    ]));
    assert!(!some(&[
        acl(Allow, Write, Prefixed, "ab"),
        acl(Deny, Write, Prefixed, "a")
    ]));
    assert!(!some(&[
        acl(Allow, Write, Literal, "a"),
        acl(Deny, Write, Literal, "*")
    ]));
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let parts = (any::<bool>(), any::<bool>(), "[abö*]{1,4}");
    parts.prop_map(|(allows, is_prefix, name)| {
        acl(
            if allows { Allow } else { Deny },
            Read,
            if is_prefix { Prefixed } else { Literal },
            &name,
        )
    })
}

proptest! {
    #[test]
    fn the_acl_index_agrees_with_a_linear_scan(all in prop::collection::vec(any_acl(), 0..12), name in "[abäö]{0,5}") {
        let mut acls = set(all.clone());
        let has = |permission| all.iter().any(|acl| acl.permission == permission && acl.matches_resource(&name));
        prop_assert_eq!(acls.allows(ann("::1"), Read, ResourceType::Topic, &name), has(Allow) && !has(Deny));
        all.iter().for_each(|acl| _ = acls.remove(acl));
        prop_assert_eq!(acls, Acls::default());
    }
}

#[test]
fn the_most_specific_quota_applies_in_kafkas_precedence_order() {
    let (user, client) = (
        |name| Some((EntityType::User, name)),
        |name| Some((EntityType::ClientId, name)),
    );
    let (ann, app) = (Some("ann"), Some("app"));
    let order = [
        (user(ann), client(app)),
        (user(ann), client(None)),
        (user(ann), None),
        (user(None), client(app)),
        (user(None), client(None)),
        (user(None), None),
        (None, client(app)),
        (None, client(None)),
    ];
    let mut access = Access::default();
    assert_eq!(
        access.quotas.of_client(Quota::ProducedBytes, "ann", "app"),
        None
    );
    for (number, (user, client)) in (1..).zip(order.into_iter().rev()) {
        let entity = user
            .into_iter()
            .chain(client)
            .map(|(kind, name)| (kind, name.map(str::to_owned)))
            .collect();
        let rate = Rate::new(f64::from(number)).unwrap();
        access.apply(AccessChange::Quota(
            entity,
            Quota::ProducedBytes,
            Some(rate),
        ));
        let limit = EffectiveQuota {
            rate,
            is_per_user: user.is_some(),
            is_per_client_id: client.is_some(),
        };
        assert_eq!(
            access.quotas.of_client(Quota::ProducedBytes, "ann", "app"),
            Some(limit)
        );
    }
    assert_eq!(
        access.quotas.of_client(Quota::FetchedBytes, "ann", "app"),
        None
    );
}

#[test]
fn the_state_encoding_is_stable_and_truncated_bytes_are_rejected() {
    let credential = Credential {
        salt: vec![7],
        iterations: 4096,
        stored_key: vec![8],
        server_key: vec![9],
    };
    let listener = AdvertisedListener {
        name: "SSL".to_owned(),
        host: "h".to_owned(),
        port: 40_000,
    };
    let mut access = Access::default();
    for change in [
        AccessChange::Enforced(true),
        AccessChange::AclAdded(acl(Allow, Read, Prefixed, "a")),
        AccessChange::Credential("u".to_owned(), ScramHash::Sha512, Some(credential)),
        AccessChange::Quota(
            Entity::from([(EntityType::User, None)]),
            Quota::FetchedBytes,
            Rate::new(2.0),
        ),
        AccessChange::Listeners(BrokerId(3), vec![listener]),
    ] {
        access.apply(change);
    }
    let mut out = Writer::default();
    access.write(&mut out);
    let bytes = out.finish();
    let expected: [&[u8]; 5] = [
        b"\0\0\0\x05\x01\x01",
        b"\x02\x02\x04\x03\x03\0\0\0\x01a\0\0\0\x08User:ann\0\0\0\x01*",
        b"\x04\x02\x01\0\0\0\x01u\0\0\x10\0\0\0\0\x01\x07\0\0\0\x01\x08\0\0\0\x01\x09",
        b"\x05\x02\x40\0\0\0\0\0\0\0\0\0\0\x01\x01\0",
        b"\x06\0\0\0\x03\0\0\0\x01\0\0\0\x03SSL\0\0\0\x01h\x9c\x40",
    ];
    assert_eq!(bytes, expected.concat());
    assert_eq!(Access::read(&mut Reader::new(&bytes)), Ok(access));
    assert!((0..bytes.len()).all(|end| Access::read(&mut Reader::new(&bytes[..end])).is_err()));
}
