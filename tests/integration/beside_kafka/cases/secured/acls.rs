//! The APIs for ACLs, and what ACLs mean.

use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::delete_acls::DeleteAclsFilter;
use ottla_protocol::messages::*;
use ottla_protocol::value::Text;
use ottla_security::ADMIN;
use ottla_state::access::{Operation, Pattern};

use super::rights::*;
use super::topics::metadata;
use crate::beside_kafka::cases::groups;
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

const LISTED: &str = "User:listed";
const MATCH: i8 = 2;
const LITERAL: i8 = Pattern::Literal.code();
const PREFIXED: i8 = Pattern::Prefixed.code();
/// An undefined enum code.
const NO_CODE: i8 = 99;

pub fn cases(run: &mut Run, site: &Site) {
    created(run);
    filtered(run);
    implied(run, site);
    patterns(run, site);
}

fn named(name: &str, resource_pattern_type: i8, acl: AclCreation) -> AclCreation {
    AclCreation {
        resource_name: name.into(),
        resource_pattern_type,
        ..acl
    }
}

fn from(host: &str, acl: AclCreation) -> AclCreation {
    AclCreation {
        host: host.into(),
        ..acl
    }
}

fn created(run: &mut Run) {
    run.case("ACLs that are created");
    let good = || AclCreation {
        principal: "User:made".into(),
        ..allow((Read, Topic))
    };
    let by = |principal: &str| AclCreation {
        principal: principal.into(),
        ..good()
    };
    run.step("none", |_| CreateAclsRequest::default());
    run.step("one twice", |_| CreateAclsRequest {
        creations: vec![good(), good()],
    });
    let mut odd = vec![
        ("an empty name".to_owned(), named("", LITERAL, good())),
        (
            "a name with a control character".to_owned(),
            named("a\nb", LITERAL, good()),
        ),
        (
            "another cluster".to_owned(),
            AclCreation {
                resource_type: Cluster.code(),
                ..good()
            },
        ),
        (
            "an operation that topics do not have".to_owned(),
            AclCreation {
                operation: ClusterAction.code(),
                ..good()
            },
        ),
        ("a principal without a type".to_owned(), by("made")),
        ("an empty principal".to_owned(), by("")),
        ("a principal of another type".to_owned(), by("Group:made")),
    ];
    for host in [
        "",
        "localhost",
        "10.1.2.3",
        "10.0.0.0/8",
        "10.0.0.0/33",
        "2001:db8::/32",
        "x/8",
    ] {
        odd.push((format!("the host {host:?}"), from(host, good())));
    }
    for code in [0, ANY, NO_CODE] {
        odd.push((
            format!("resource type {code}"),
            AclCreation {
                resource_type: code,
                ..good()
            },
        ));
        odd.push((
            format!("pattern type {code}"),
            AclCreation {
                resource_pattern_type: code,
                ..good()
            },
        ));
        odd.push((
            format!("operation {code}"),
            AclCreation {
                operation: code,
                ..good()
            },
        ));
        odd.push((
            format!("permission {code}"),
            AclCreation {
                permission_type: code,
                ..good()
            },
        ));
    }
    for (what, acl) in odd {
        run.step_in(&what, [1, 3], |_| CreateAclsRequest {
            creations: vec![acl.clone()],
        });
    }
    run.step_in("a good one beside a bad one", [3], |_| CreateAclsRequest {
        creations: vec![by("made"), by("User:too")],
    });
    run.step_in("the good one is there", [3], |_| describe(of("User:too")));
}

fn filters() -> Vec<(String, DeleteAclsFilter)> {
    let all = || of(LISTED);
    let mut filters = vec![
        ("all".to_owned(), all()),
        (
            "of groups".to_owned(),
            DeleteAclsFilter {
                resource_type_filter: Group.code(),
                ..all()
            },
        ),
        (
            "of one host".to_owned(),
            DeleteAclsFilter {
                host_filter: Some("10.1.2.3".into()),
                ..all()
            },
        ),
        (
            "of the host *".to_owned(),
            DeleteAclsFilter {
                host_filter: Some("*".into()),
                ..all()
            },
        ),
        (
            "for Read".to_owned(),
            DeleteAclsFilter {
                operation: Read.code(),
                ..all()
            },
        ),
        (
            "for All".to_owned(),
            DeleteAclsFilter {
                operation: All.code(),
                ..all()
            },
        ),
        (
            "that deny".to_owned(),
            DeleteAclsFilter {
                permission_type: 2,
                ..all()
            },
        ),
        ("of every user".to_owned(), of("User:*")),
    ];
    for (how, pattern_type_filter) in [
        ("any", ANY),
        ("matching", MATCH),
        ("literal", LITERAL),
        ("prefixed", PREFIXED),
    ] {
        for name in [None, Some("ab"), Some("*")] {
            let filter = DeleteAclsFilter {
                pattern_type_filter,
                resource_name_filter: name.map(Text::from),
                ..all()
            };
            filters.push((format!("{how}, {}", name.unwrap_or("no name")), filter));
        }
    }
    filters
}

fn filtered(run: &mut Run) {
    let acls = [
        named("ab", LITERAL, allow((Read, Topic))),
        named("ab", LITERAL, from("10.1.2.3", deny((Write, Topic)))),
        named("ab", PREFIXED, allow((All, Topic))),
        named("a", PREFIXED, allow((Read, Group))),
        named("abc", PREFIXED, allow((Read, Topic))),
        named("*", LITERAL, allow((Describe, Topic))),
    ];
    replace(run, LISTED, &acls);
    run.case("ACLs that are listed");
    for (what, filter) in filters() {
        run.step_in(&what, [1, 3], |_| describe(filter.clone()));
    }
    run.case("filters that cannot be");
    for code in [0, NO_CODE] {
        for (what, filter) in [
            (
                "resource type",
                DeleteAclsFilter {
                    resource_type_filter: code,
                    ..of(LISTED)
                },
            ),
            (
                "pattern type",
                DeleteAclsFilter {
                    pattern_type_filter: code,
                    ..of(LISTED)
                },
            ),
            (
                "operation",
                DeleteAclsFilter {
                    operation: code,
                    ..of(LISTED)
                },
            ),
            (
                "permission",
                DeleteAclsFilter {
                    permission_type: code,
                    ..of(LISTED)
                },
            ),
        ] {
            run.step_once(&format!("{what} {code}"), 3, &describe(filter.clone()));
            run.step_once(
                &format!("{what} {code}"),
                3,
                &DeleteAclsRequest {
                    filters: vec![filter],
                },
            );
        }
    }
    run.case("ACLs that are deleted");
    run.step("no filter", |_| DeleteAclsRequest::default());
    let matching = DeleteAclsFilter {
        pattern_type_filter: MATCH,
        resource_name_filter: Some("ab".into()),
        ..of(LISTED)
    };
    let filters = vec![
        DeleteAclsFilter {
            operation: Write.code(),
            ..of(LISTED)
        },
        matching,
        of("User:none"),
    ];
    run.step_once("filters that overlap", 3, &DeleteAclsRequest { filters });
    run.step_once("what is left", 3, &describe(of(LISTED)));
}

/// Tests which operations an allow or deny ACL implies, as reported by `authorized_operations`.
fn implied(run: &mut Run, site: &Site) {
    let ask = |run: &mut Run, step: &str| {
        run.step_once(step, 10, &metadata(&[OURS], 10));
        // In this version, authorized operations are also returned for a nonexistent group.
        let group = DescribeGroupsRequest {
            include_authorized_operations: true,
            ..groups::describe(&[NAMES[2]])
        };
        run.step_once(step, 5, &group);
    };
    run.case("authorized_operations");
    for operation in (2..=15).filter_map(Operation::from_code) {
        with(run, site, &KINDS.map(|kind| (operation, kind)));
        ask(run, &format!("{operation} is allowed"));
    }
    for operation in [All, Read, Alter, Describe, DescribeConfigs, AlterConfigs] {
        under(
            run,
            site,
            &KINDS
                .map(|kind| [allow((All, kind)), deny((operation, kind))])
                .concat(),
        );
        ask(run, &format!("{operation} is denied"));
    }
    run.enter(site.user(ADMIN));
    replace(run, "User:admin", &KINDS.map(|kind| deny((All, kind))));
    ask(run, "the super user, to whom all is denied");
    replace(run, "User:admin", &[]);
}

fn patterns(run: &mut Run, site: &Site) {
    let (read, denied) = (|| allow((Read, Topic)), || deny((Write, Topic)));
    let write = || allow((Write, Topic));
    let ask = |run: &mut Run, step: &str| {
        run.step_once(step, 13, &metadata(&NAMES[..3], 13));
        run.step_once(
            step,
            5,
            &InitProducerIdRequest {
                transactional_id: None,
                ..Default::default()
            },
        );
    };
    run.case("what an ACL is about");
    for (what, acls) in [
        ("a literal name", vec![named(OURS, LITERAL, write())]),
        ("the literal *", vec![named("*", LITERAL, write())]),
        ("the prefix *", vec![named("*", PREFIXED, write())]),
        (
            "a prefix but for one name",
            vec![write(), named(OURS, LITERAL, denied())],
        ),
        (
            "a name, and its prefix denied",
            vec![
                named(OURS, LITERAL, write()),
                named("ou", PREFIXED, denied()),
            ],
        ),
        (
            "a prefix, and * denied",
            vec![write(), named("*", LITERAL, denied())],
        ),
        ("this host", vec![from("127.0.0.1", write())]),
        ("another host", vec![from("10.1.2.3", write())]),
        ("this host's range", vec![from("127.0.0.0/8", write())]),
        ("another range", vec![from("10.0.0.0/8", write()), read()]),
        (
            "all hosts but this range",
            vec![write(), from("127.0.0.0/24", denied())],
        ),
    ] {
        under(run, site, &acls);
        ask(run, what);
    }
    for principal in ["User:*", "Group:stranger"] {
        run.enter(site.user(ADMIN));
        replace(run, principal, &[write()]);
        run.enter(site.user("stranger"));
        ask(run, &format!("the principal {principal}"));
        run.enter(site.user(ADMIN));
        replace(run, principal, &[]);
    }
}
