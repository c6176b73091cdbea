//! The APIs for users with passwords.

use ottla_protocol::messages::alter_user_scram_credentials::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::messages::describe_user_scram_credentials::UserName;
use ottla_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use ottla_security::scram::salted_password;
use ottla_state::access::ScramHash;
use ottla_state::access::ScramHash::{Sha256, Sha512};

use crate::beside_kafka::link::password;
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

const SALT: &str = "the same salt in every run";

/// A user's usual password.
pub fn credential(user: &str, hash: ScramHash) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion {
        name: user.into(),
        mechanism: hash.code(),
        iterations: 4096,
        salt: SALT.into(),
        salted_password: salted_password(hash, &password(user), SALT.as_bytes(), 4096).into(),
    }
}

pub fn set(upsertions: Vec<ScramCredentialUpsertion>) -> AlterUserScramCredentialsRequest {
    AlterUserScramCredentialsRequest {
        deletions: Vec::new(),
        upsertions,
    }
}

fn remove(credentials: &[(&str, i8)]) -> AlterUserScramCredentialsRequest {
    let deletion = |(name, mechanism): &(&str, i8)| ScramCredentialDeletion {
        name: (*name).into(),
        mechanism: *mechanism,
    };
    AlterUserScramCredentialsRequest {
        deletions: credentials.iter().map(deletion).collect(),
        upsertions: Vec::new(),
    }
}

pub fn describe(users: &[&str]) -> DescribeUserScramCredentialsRequest {
    let users = users.iter().map(|name| UserName {
        name: (*name).into(),
    });
    DescribeUserScramCredentialsRequest {
        users: Some(users.collect()),
    }
}

pub fn cases(run: &mut Run, _: &Site) {
    run.case("users that are listed");
    run.step("null", |_| DescribeUserScramCredentialsRequest {
        users: None,
    });
    for (what, users) in [
        ("none named", &[][..]),
        ("one twice", &["ann", "viewer", "ann"]),
        ("no name", &[""]),
    ] {
        run.step(what, |_| describe(users));
    }
    run.case("users that are changed");
    let rounds = |iterations| {
        set(vec![ScramCredentialUpsertion {
            iterations,
            ..credential("bob", Sha256)
        }])
    };
    let by = |mechanism| {
        set(vec![ScramCredentialUpsertion {
            mechanism,
            ..credential("bob", Sha256)
        }])
    };
    for (what, request) in [
        ("nothing", set(Vec::new())),
        ("too few rounds", rounds(4095)),
        ("too many rounds", rounds(16_385)),
        ("negative rounds", rounds(-1)),
        ("mechanism 0", by(0)),
        ("mechanism 3", by(3)),
        ("no name", set(vec![credential("", Sha256)])),
        (
            "a name with a control character",
            set(vec![credential("a\nb", Sha256)]),
        ),
        (
            "both mechanisms at once",
            set(vec![credential("bob", Sha256), credential("bob", Sha512)]),
        ),
        ("one that is not there is removed", remove(&[("bob", 1)])),
        ("no name is removed", remove(&[("", 1)])),
        ("mechanism 3 is removed", remove(&[("ann", 3)])),
        ("the most rounds", rounds(16_384)),
        (
            "a mechanism that it lacks is removed",
            remove(&[("bob", 2)]),
        ),
        (
            "a second mechanism, beside a bad user",
            set(vec![credential("bob", Sha512), credential("", Sha512)]),
        ),
        (
            "removed and set at once",
            AlterUserScramCredentialsRequest {
                deletions: remove(&[("bob", 1)]).deletions,
                ..by(1)
            },
        ),
        ("removed twice", remove(&[("bob", 1), ("bob", 1)])),
        ("one mechanism is removed", remove(&[("bob", 1)])),
        ("the last one is removed", remove(&[("bob", 2)])),
    ] {
        run.step_once(what, 0, &request);
        run.step_once(&format!("after: {what}"), 0, &describe(&["bob"]));
    }
}
