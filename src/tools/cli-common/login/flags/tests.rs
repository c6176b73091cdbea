//! Tests of how the flags combine with a profile.

use super::*;

fn of_admin() -> Profile {
    let (user, password) = (Some("admin".to_owned()), Some("hunter2".to_owned()));
    Profile {
        protocol: Some(Protocol::SaslPlaintext),
        user,
        password,
        ..Profile::default()
    }
}

#[test]
fn flags_extend_a_profile_and_only_security_protocol_can_disable_sasl() {
    let with_ca = Login {
        tls_ca: Some("ca".into()),
        ..Login::default()
    };
    assert_eq!(
        Login::default().layers(&Profile::default(), None),
        (false, false)
    );
    assert_eq!(
        Login::default().layers(&of_admin(), Some(Protocol::Ssl)),
        (true, true)
    );
    assert_eq!(with_ca.layers(&of_admin(), None), (true, true));
    assert_eq!(
        Login {
            security_protocol: Some(Protocol::Ssl),
            ..with_ca
        }
        .layers(&of_admin(), None),
        (true, false)
    );
}

#[test]
fn a_profile_password_is_not_used_for_another_user_or_shown_in_debug_output() {
    let ann = Login {
        user: Some("ann".to_owned()),
        ..Login::default()
    };
    assert!(
        ann.sasl(&of_admin(), None)
            .is_err_and(|why| why.contains("--password-file"))
    );
    assert_eq!(
        ann.sasl(&of_admin(), Some("own".to_owned()))
            .unwrap()
            .secret,
        "own"
    );
    let login = Login::default().sasl(&of_admin(), None).unwrap();
    assert_eq!(
        (login.mechanism, &*login.secret),
        (Mechanism::ScramSha256, "hunter2")
    );
    assert!(
        !format!(
            "{:?}",
            Credentials {
                tls: None,
                login: Some(login)
            }
        )
        .contains("hunter2")
    );
}

#[test]
fn sasl_plain_without_tls_requires_an_explicit_security_protocol() {
    let plain = Login {
        mechanism: Some(Mechanism::Plain),
        ..Login::default()
    };
    assert!(plain.credentials(&of_admin(), None).is_ok());
    let error = plain
        .credentials(
            &Profile {
                protocol: None,
                ..of_admin()
            },
            None,
        )
        .unwrap_err();
    assert!(
        error.starts_with("PLAIN would send its secret unencrypted"),
        "{error}"
    );
}
