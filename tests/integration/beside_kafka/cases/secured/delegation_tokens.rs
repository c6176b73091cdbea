//! Tests the life of a delegation token, and who may create, see, renew and expire it.

use bytes::Bytes;
use ottla_config::Protocol;
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::delegation_tokens::TokenPrincipal;
use ottla_protocol::messages::{
    CreateDelegationTokenRequest as CreateToken, DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
};
use ottla_security::ADMIN;
use ottla_state::access::{Operation, Pattern, ResourceType};

use super::rights::{NO_RIGHTS, allow, under};
use crate::beside_kafka::cases::kit::versions;
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

const HOUR_MS: i64 = 3_600_000;
/// The first version of CreateDelegationToken in which a client can name another owner.
pub const OWNER_FROM: i16 = 3;

pub fn cases(run: &mut Run, site: &Site) {
    life(run, site);
    errors(run, site);
    rights(run, site);
}

fn principal(kind: &str, name: &str) -> TokenPrincipal {
    TokenPrincipal {
        principal_type: kind.into(),
        principal_name: name.into(),
    }
}

fn create(max_lifetime_ms: i64) -> CreateToken {
    CreateToken {
        renewers: vec![principal("User", "viewer")],
        max_lifetime_ms,
        ..Default::default()
    }
}

fn create_for(kind: &str, owner: &str) -> CreateToken {
    CreateToken {
        owner_principal_type: Some(kind.into()),
        owner_principal_name: Some(owner.into()),
        ..create(-1)
    }
}

fn renew(hmac: &Bytes, renew_period_ms: i64) -> RenewDelegationTokenRequest {
    RenewDelegationTokenRequest {
        hmac: hmac.clone(),
        renew_period_ms,
    }
}

fn expire(hmac: &Bytes, expiry_time_period_ms: i64) -> ExpireDelegationTokenRequest {
    ExpireDelegationTokenRequest {
        hmac: hmac.clone(),
        expiry_time_period_ms,
    }
}

fn describe(owners: Option<&[&str]>) -> DescribeDelegationTokenRequest {
    let users = |names: &[&str]| names.iter().map(|it| principal("User", it)).collect();
    DescribeDelegationTokenRequest {
        owners: owners.map(users),
    }
}

/// Waits until the client sees this many tokens.
fn await_count(run: &mut Run, count: usize) {
    run.await_answer(&describe(None), |it| it.tokens.len() == count);
}

fn life(run: &mut Run, site: &Site) {
    run.case("a token's life");
    under(run, site, &[]);
    for (step, lifetime) in [
        ("the default lifetime", -1),
        ("a short lifetime", 5 * HOUR_MS),
        ("too long a lifetime", 1000 * HOUR_MS),
    ] {
        for version in versions::<CreateToken>() {
            let token = run.step_once(step, version, &create(lifetime)).unwrap();
            // Kafka's controller does not find a token until it has published it.
            await_count(run, 1);
            run.ask(&expire(&token.hmac, -1));
            await_count(run, 0);
        }
    }

    let token = run.step_once("is created", 3, &create(48 * HOUR_MS));
    let hmac = &token.unwrap().hmac;
    await_count(run, 1);
    run.step("is described", |_| describe(None));
    for (step, owners) in [
        ("by its owner's name", &["ann"][..]),
        ("by its renewer's name", &["viewer"]),
        ("by another name", &["operator"]),
        ("by no name", &[]),
    ] {
        run.step_once(step, 3, &describe(Some(owners)));
    }
    for (step, hours) in [("by default", -1), ("briefly", 2), ("for too long", 100)] {
        run.step(&format!("is renewed {step}"), |_| {
            renew(hmac, hours * HOUR_MS)
        });
    }
    run.step("expires later", |_| expire(hmac, 3 * HOUR_MS));
    run.step("expires after a renewal is due", |_| {
        expire(hmac, 30 * HOUR_MS)
    });
    run.enter(site.user(ADMIN));
    run.step("is renewed by the super user", |_| renew(hmac, -1));
    run.enter(site.user("ann"));
    run.step_once("expires now", 2, &expire(hmac, -1));
    await_count(run, 0);
    run.step("is gone", |_| renew(hmac, -1));
    run.step("is gone", |_| expire(hmac, -1));
}

fn errors(run: &mut Run, site: &Site) {
    run.case("errors");
    run.enter(site.user(ADMIN));
    run.step("a renewer that is no user", |_| CreateToken {
        renewers: vec![principal("Group", "staff")],
        ..create(-1)
    });

    run.case("without authentication");
    run.enter(site.door(Protocol::Plaintext, None));
    let hmac = &Bytes::from_static(b"hmac");
    run.step("create", |_| create(-1));
    run.step("renew", |_| renew(hmac, -1));
    run.step("expire", |_| expire(hmac, -1));
    run.step("describe", |_| describe(None));
}

fn rights(run: &mut Run, site: &Site) {
    let on = |operation, kind, name: &str| AclCreation {
        resource_name: name.into(),
        resource_pattern_type: Pattern::Literal.code(),
        ..allow((operation, kind))
    };
    let on_bob = |operation| on(operation, ResourceType::User, "User:bob");

    run.case("CreateDelegationToken");
    run.enter(site.user("stranger"));
    run.step_from(NO_RIGHTS, OWNER_FROM, |_| create_for("User", "bob"));
    under(run, site, &[on_bob(Operation::CreateTokens)]);
    run.step_from("for another user", OWNER_FROM, |_| {
        create_for("User", "eve")
    });
    let token = run.step_once("just the rights", OWNER_FROM, &create_for("User", "bob"));
    let requested = token.unwrap();
    await_count(run, 1);
    run.step_once("the requester sees it", 3, &describe(None));
    run.step("is renewed by the requester", |_| {
        renew(&requested.hmac, -1)
    });
    run.enter(site.user("viewer"));
    run.ask(&expire(&requested.hmac, -1));

    run.enter(site.user(ADMIN));
    await_count(run, 0);
    let token = run.step_once("the super user", OWNER_FROM, &create_for("User", "bob"));
    let token = token.unwrap();
    await_count(run, 1);
    for (user, step) in [("stranger", NO_RIGHTS), ("viewer", "a renewer")] {
        run.enter(site.user(user));
        run.case("DescribeDelegationToken");
        run.step(step, |_| describe(None));
        run.case("RenewDelegationToken");
        run.step(step, |_| renew(&token.hmac, -1));
        run.case("ExpireDelegationToken");
        run.step(step, |_| expire(&token.hmac, HOUR_MS));
    }

    run.case("DescribeDelegationToken");
    let on_token = on(
        Operation::Describe,
        ResourceType::DelegationToken,
        &token.token_id,
    );
    for (step, acl) in [
        ("CreateTokens on the owner", on_bob(Operation::CreateTokens)),
        (
            "DescribeTokens on the owner",
            on_bob(Operation::DescribeTokens),
        ),
        ("Describe on the token", on_token),
    ] {
        under(run, site, &[acl]);
        run.step_once(step, 3, &describe(None));
    }
    run.enter(site.user("viewer"));
    run.ask(&expire(&token.hmac, -1));
}
