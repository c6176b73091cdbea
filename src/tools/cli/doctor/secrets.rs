//! Checks the broker's certificates, keys and secrets: whether they load, when they expire, and
//! which users can read them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_base::clock::{Clock, SystemClock};
use ottla_config::{Audit, CertificateFiles, Config, Secret};
use ottla_net::{Network, TokioNetwork};
use ottla_notation::units::now_ms;
use ottla_notation::value::shell_quote;
use ottla_security::{Security, tls};

use super::finding::{Check, Finding, Observation};
use crate::host::{LocalBroker, User};

const DAY_SECONDS: i64 = 86_400;
const WARN_WITHIN_DAYS: i64 = 30;
const RENEW: &str = "run `ottla cluster certs --dir DIR` on the host that has the CA, and copy \
                     the files; no restart is needed";
const NEW_CA: &str = "create a new CA with `ottla cluster certs --dir NEW`, and roll it out as \
                      described in docs/guides/security.md";

pub(super) struct Secrets {
    /// The name of the broker's user.
    user: String,
    /// The result of loading the files the way the broker does at startup.
    opening: Observation<Result<(), String>>,
    /// An error for each secret whose environment variable is not set for this command.
    unset: Vec<String>,
    files: Vec<SecretFile>,
    certificates: Vec<Certificate>,
}

struct SecretFile {
    path: PathBuf,
    is_open_to_all: Option<bool>,
    is_closed_to_broker: bool,
}

struct Certificate {
    path: PathBuf,
    seconds_left: Observation<i64>,
    fix: &'static str,
}

pub(super) fn gather(broker: &LocalBroker, config: &Config) -> Secrets {
    let user = broker.user();
    let listeners = config
        .kafka
        .all_listeners()
        .into_iter()
        .map(|listener| config.kafka.certificate_of(&listener));
    let ports = [
        CertificateFiles::default(),
        config.cluster.certificate.clone(),
        config.admin.certificate.clone(),
    ];
    let ports: Vec<_> = listeners
        .chain(ports)
        .map(|own| config.tls.files_of(&own))
        .collect();
    let distinct = |file: fn(&CertificateFiles) -> Option<PathBuf>| {
        ports.iter().filter_map(file).collect::<BTreeSet<_>>()
    };
    let (cert, key, ca) = (
        distinct(|it| it.cert.clone()),
        distinct(|it| it.key.clone()),
        distinct(|it| it.ca.clone()),
    );

    let (mut paths, mut unset) = (Vec::from_iter(key), Vec::new());
    paths.extend(config.kerberos.keytab.clone());
    let secrets = [
        ("security.admin_password", &config.security.admin_password),
        ("admin.token", &config.admin.token),
        ("admin.otlp_authorization", &config.admin.otlp_authorization),
        ("storage.secret_key", &config.storage.secret_key),
        ("delegation_tokens.secret", &config.delegation_tokens.secret),
    ];
    for (key, secret) in secrets {
        match secret {
            Some(Secret::File(path)) => paths.push(path.clone()),
            Some(place @ Secret::Env(_)) => unset.extend(
                broker
                    .secret(place)
                    .err()
                    .map(|why| format!("{key}: {why}")),
            ),
            None => {}
        }
    }

    let file = |path: PathBuf| SecretFile {
        is_open_to_all: User::NOBODY.may_read(&path),
        is_closed_to_broker: user.may_read(&path) == Some(false),
        path,
    };
    // A chain expires with its earliest certificate. A CA bundle uses the latest expiry, because an
    // old CA may be in the middle of a rotation.
    let own = cert
        .into_iter()
        .map(|path| certificate(path, RENEW, i64::min));
    let authority = ca
        .into_iter()
        .filter(|path| path.exists())
        .map(|path| certificate(path, NEW_CA, i64::max));
    Secrets {
        user: user.name(),
        opening: load_security_files(config, &user),
        unset,
        files: paths.into_iter().map(file).collect(),
        certificates: own.chain(authority).collect(),
    }
}

fn certificate(path: PathBuf, fix: &'static str, choose: fn(i64, i64) -> i64) -> Certificate {
    let end = tls::expiries(&path).map(|all| all.into_iter().reduce(choose).unwrap_or_default());
    Certificate {
        seconds_left: end.map(|end| end - now_ms() / 1000),
        path,
        fix,
    }
}

/// Loads the security files the way the broker does at startup. Skips secrets in environment
/// variables, which belong to the broker's process.
fn load_security_files(config: &Config, user: &User) -> Observation<Result<(), String>> {
    let mut config = Config {
        audit: Audit::default(),
        ..config.clone()
    };
    for secret in [
        &mut config.security.admin_password,
        &mut config.admin.token,
        &mut config.admin.otlp_authorization,
        &mut config.delegation_tokens.secret,
    ] {
        secret.take_if(|secret| matches!(secret, Secret::Env(_)));
    }
    let (network, clock): (Arc<dyn Network>, Arc<dyn Clock>) =
        (Arc::new(TokioNetwork), Arc::new(SystemClock));
    match Security::open(&config, &network, &clock) {
        Err(why) if why.contains("Permission denied") && User::current().id != user.id => {
            Err(format!("{why}: run this command with sudo"))
        }
        opened => Ok(opened.map(drop)),
    }
}

pub(super) fn evaluate(secrets: &Secrets) -> Vec<Finding> {
    let (user, word) = (&secrets.user, |path: &Path| {
        shell_quote(&path.to_string_lossy())
    });
    let mut usable: Vec<Finding> = secrets
        .unset
        .iter()
        .map(|why| Check::SecurityFiles.skipped(why))
        .collect();
    match &secrets.opening {
        Ok(Ok(())) => {}
        Ok(Err(why)) => usable.push(Check::SecurityFiles.problem(
            why,
            "fix the file, or correct its path in the configuration",
        )),
        Err(why) => usable.push(Check::SecurityFiles.skipped(why)),
    }

    let mut modes = Vec::new();
    for file in &secrets.files {
        let path = word(&file.path);
        if file.is_closed_to_broker {
            let fix = format!(
                "sudo chown {user} {path}, and give {user} access to its parent directories"
            );
            usable.push(Check::SecurityFiles.problem(
                format!("the broker's user, {user}, cannot read {path}"),
                fix,
            ));
        }
        modes.extend(match file.is_open_to_all {
            Some(true) => Some(Check::SecretModes.warning(
                format!("every user of this machine can read {path}"),
                format!("sudo chown {user} {path} && sudo chmod 600 {path}"),
            )),
            Some(false) => None,
            None => {
                Some(Check::SecretModes.skipped(format!("cannot check the permissions of {path}")))
            }
        });
    }

    [
        Check::SecurityFiles.or_ok(
            usable,
            "all configured certificates, keys and secrets are usable",
        ),
        Check::SecretModes.or_ok(modes, "no key or secret is world-readable"),
        Check::Certificates.or_ok(
            secrets.certificates.iter().map(expiry).collect(),
            "no certificates are configured",
        ),
    ]
    .concat()
}

fn expiry(certificate: &Certificate) -> Finding {
    let path = certificate.path.display();
    Check::Certificates.of(&certificate.seconds_left, |left| match left / DAY_SECONDS {
        days if *left <= 0 => Check::Certificates.problem(
            format!("{path} expired {} days ago", -days),
            certificate.fix,
        ),
        days @ ..WARN_WITHIN_DAYS => {
            Check::Certificates.warning(format!("{path} expires in {days} days"), certificate.fix)
        }
        days => Check::Certificates.ok(format!("{path} expires in {days} days")),
    })
}
