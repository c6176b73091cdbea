//! Tests the quota APIs. None of these quotas applies to a test client.

use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::describe_client_quotas::{ComponentData, EntityData};
use ottla_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

pub const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";
const CONNECT: &str = "connection_creation_rate";
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;
const BOB: Part<'_> = ("user", Some("bob"));
const APP: Part<'_> = ("client-id", Some("app"));
const ADDRESS: Part<'_> = ("ip", Some("10.1.2.3"));

/// An entity's type and name; none for the default.
type Part<'a> = (&'a str, Option<&'a str>);

pub fn cases(run: &mut Run, _: &Site) {
    refused(run);
    listed(run);
    removed(run);
}

pub fn set(entity: &[Part<'_>], rates: &[(&str, f64)]) -> AlterClientQuotasRequest {
    let part = |(kind, name): &Part<'_>| EntityData {
        entity_type: (*kind).into(),
        entity_name: name.map(Into::into),
    };
    let op = |(key, value): &(&str, f64)| OpData {
        key: (*key).into(),
        value: *value,
        remove: false,
    };
    let entry = AlterClientQuotasEntry {
        entity: entity.iter().map(part).collect(),
        ops: rates.iter().map(op).collect(),
    };
    AlterClientQuotasRequest {
        entries: vec![entry],
        validate_only: false,
    }
}

fn describe(components: &[(&str, i8, Option<&str>)], strict: bool) -> DescribeClientQuotasRequest {
    let component = |(kind, match_type, name): &(&str, i8, Option<&str>)| ComponentData {
        entity_type: (*kind).into(),
        match_type: *match_type,
        match_name: name.map(Into::into),
    };
    DescribeClientQuotasRequest {
        components: components.iter().map(component).collect(),
        strict,
    }
}

fn refused(run: &mut Run) {
    run.case("quotas that cannot be");
    let good = [(PRODUCE, 1e6)];
    for (what, request) in [
        ("no entity", set(&[], &good)),
        (
            "an entity of no known type",
            set(&[("team", Some("a"))], &good),
        ),
        ("an empty name", set(&[("user", Some(""))], &good)),
        (
            "an address with a user",
            set(&[ADDRESS, BOB], &[(CONNECT, 1.0)]),
        ),
        // A hostname would make Kafka perform a DNS lookup.
        (
            "no address",
            set(&[("ip", Some("1::2::3"))], &[(CONNECT, 1.0)]),
        ),
        ("no such key", set(&[BOB], &[("speed", 1.0)])),
        (
            "a key of addresses for a user",
            set(&[BOB], &[(CONNECT, 1.0)]),
        ),
        ("a key of users for an address", set(&[ADDRESS], &good)),
        (
            "a key twice",
            set(&[BOB], &[(PRODUCE, 1.0), (PRODUCE, 2.0)]),
        ),
        ("zero", set(&[BOB], &[(PRODUCE, 0.0)])),
        ("negative", set(&[BOB], &[(PRODUCE, -1.0)])),
        ("a part of a byte", set(&[BOB], &[(PRODUCE, 1.5)])),
        ("too many bytes", set(&[BOB], &[(PRODUCE, 1e19)])),
        ("too many connections", set(&[ADDRESS], &[(CONNECT, 3e9)])),
        (
            "a good key beside a bad one",
            set(&[BOB], &[(PRODUCE, 1e6), (FETCH, -1.0)]),
        ),
        (
            "only checked",
            AlterClientQuotasRequest {
                validate_only: true,
                ..set(&[BOB], &good)
            },
        ),
        ("no key", set(&[BOB], &[])),
        ("nothing", AlterClientQuotasRequest::default()),
    ] {
        run.step(what, |_| request.clone());
    }
    run.step("none is set", |_| describe(&[], false));
    let mut twice = AlterClientQuotasRequest {
        validate_only: true,
        ..set(&[BOB], &good)
    };
    twice.entries.push(twice.entries[0].clone());
    run.step("an entity twice", |_| twice.clone());
    run.step("a name with a control character", |_| {
        AlterClientQuotasRequest {
            validate_only: true,
            ..set(&[("user", Some("a\nb"))], &good)
        }
    });
}

fn listed(run: &mut Run) {
    run.case("quotas that are listed");
    let all = [
        (PRODUCE, 1e6),
        (FETCH, 2e6),
        ("request_percentage", 12.5),
        ("controller_mutation_rate", 0.5),
    ];
    let entries = [
        set(&[BOB], &all),
        set(&[BOB, APP], &[(PRODUCE, 3e6)]),
        set(&[BOB, ("client-id", None)], &[(PRODUCE, 4e6)]),
        set(&[("user", None), APP], &[(PRODUCE, 5e6)]),
        set(&[APP], &[(FETCH, 6e6)]),
        set(&[ADDRESS], &[(CONNECT, 7.0)]),
    ];
    let entries: Vec<_> = entries
        .into_iter()
        .flat_map(|request| request.entries)
        .collect();
    run.step("they are set", |_| AlterClientQuotasRequest {
        entries: entries.clone(),
        validate_only: false,
    });
    let bob = ("user", EXACT, Some("bob"));
    for (what, components) in [
        ("all", &[][..]),
        ("a user", &[bob]),
        ("a user without quotas", &[("user", EXACT, Some("none"))]),
        ("the default user", &[("user", DEFAULT, None)]),
        ("any user", &[("user", ANY, None)]),
        (
            "a user with any client id",
            &[bob, ("client-id", ANY, None)],
        ),
        ("any address", &[("ip", ANY, None)]),
    ] {
        run.step(what, |_| describe(components, false));
        run.step(&format!("{what}, strictly"), |_| describe(components, true));
    }
    run.case("filters for quotas that cannot be");
    for (what, components) in [
        ("no type", &[("", ANY, None)][..]),
        ("no known type", &[("team", ANY, None)]),
        ("a type twice", &[bob, bob]),
        ("exactly no name", &[("user", EXACT, None)]),
        ("the default with a name", &[("user", DEFAULT, Some("bob"))]),
        ("any with a name", &[("user", ANY, Some("bob"))]),
        ("no known way to match", &[("user", 3, None)]),
        ("an address with a user", &[bob, ("ip", ANY, None)]),
    ] {
        run.step(what, |_| describe(components, false));
    }
}

fn removed(run: &mut Run) {
    run.case("quotas that are removed");
    for (what, entity, key) in [
        ("one of several", BOB, PRODUCE),
        ("no such key", BOB, "speed"),
        ("the last", APP, FETCH),
    ] {
        let mut request = set(&[entity], &[(key, 0.0)]);
        request.entries[0].ops[0].remove = true;
        run.step(what, |_| request.clone());
        run.step(&format!("after: {what}"), |_| {
            describe(&[(entity.0, EXACT, entity.1)], true)
        });
    }
}
