//! Checks a broker's listeners, authentication and authorizer.

use ottla_config::{Mechanism, Protocol};
use ottla_state::topic_config::parts;

use super::findings::{Check, Findings};
use crate::migrate::inventory::BrokerConfigs;

pub(super) fn check(broker: &BrokerConfigs, findings: &mut Findings) {
    let list = |name: &str| parts(broker.get(name).unwrap_or_default());
    for listener in list("listeners").filter_map(|it| Some(it.split_once("://")?.0)) {
        if list("controller.listener.names").any(|it| it.eq_ignore_ascii_case(listener)) {
            continue;
        }
        let mut map = list("listener.security.protocol.map").filter_map(|it| it.split_once(':'));
        let mapped = map.find(|(name, _)| name.eq_ignore_ascii_case(listener));
        let protocol = mapped.map_or(listener, |(_, protocol)| protocol);
        check_listener(broker, listener, protocol, findings);
    }

    let is_set = |name: &str| broker.explicit.contains(name);
    if is_set("delegation.token.secret.key") || is_set("delegation.token.master.key") {
        let message = "Delegation tokens are enabled. Ottla supports them, but Kafka's tokens cannot \
                       be copied.";
        let fix = "Set delegation_tokens.secret, and let each job get a new token from Ottla.";
        findings.difference(Check::DelegationTokens, message, fix);
    }
    if broker
        .get("authorizer.class.name")
        .is_some_and(|it| !it.is_empty())
    {
        let message = "Kafka has an authorizer. Ottla enforces ACLs only if it was bootstrapped \
                       with a super user, or after `ottla acl enforce`.";
        let fix = "Set security.admin_password before the first start. Copy super.users, which \
                   Kafka does not reveal, from server.properties to security.super_users.";
        findings.difference(Check::Authorizer, message, fix);
    }
    let allow_everyone = "allow.everyone.if.no.acl.found";
    if is_set(allow_everyone) && broker.get(allow_everyone) != Some("false") {
        let message = format!(
            "{allow_everyone} is set; Kafka may hide its value. Ottla always denies what no ACL \
             allows."
        );
        let fix = "If it is true, add ACLs for the clients of every resource that has none.";
        findings.difference(Check::Authorizer, message, fix);
    }
}

fn check_listener(broker: &BrokerConfigs, name: &str, protocol: &str, findings: &mut Findings) {
    let config = |config: &str| {
        let own = format!("listener.name.{}.{config}", name.to_lowercase());
        broker.get(&own).or_else(|| broker.get(config))
    };
    let known = Protocol::WORDS
        .iter()
        .find(|(word, _)| word.eq_ignore_ascii_case(protocol));
    let Some((_, known)) = known else {
        let message = "Ottla does not support the security protocol of these listeners.";
        let fix = "Move their clients to PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.";
        findings
            .blocker(Check::Listeners, message, fix)
            .insert(format!("{name}: {protocol}"));
        return;
    };

    let mut item = format!("{name}: {protocol}");
    if let Some(mechanisms) = config("sasl.enabled.mechanisms").filter(|_| known.has_sasl()) {
        item += &format!(" with {mechanisms}");
        parts(mechanisms).for_each(|mechanism| check_mechanism(name, mechanism, findings));
    }
    if known.has_tls() {
        match config("ssl.client.auth") {
            Some("required") => item += ", client_certificates = \"required\"",
            Some("requested") => item += ", client_certificates = \"wanted\"",
            _ => {}
        }
        if config("ssl.keystore.type") != Some("PEM") {
            let message = "Ottla reads certificates and keys from PEM files, not from keystores.";
            let fix = "Convert the keystores and trust stores; see docs/guides/security.md.";
            findings
                .difference(Check::Listeners, message, fix)
                .insert(name.to_owned());
        }
    }
    let message =
        "Kafka has these listeners. Ottla's brokers talk to each other on a separate port.";
    let fix = "Configure those that clients use in [kafka] and [[kafka.listener]]. Without \
               authentication, a listener that other machines can reach needs security.open.";
    findings.note(Check::Listeners, message, fix).insert(item);
}

fn check_mechanism(listener: &str, mechanism: &str, findings: &mut Findings) {
    let known = Mechanism::WORDS
        .iter()
        .find(|(word, _)| word.eq_ignore_ascii_case(mechanism));
    let other = "Move the clients to SCRAM, OAUTHBEARER, Kerberos or TLS client certificates. If \
                 they keep their principal names, their ACLs still apply.";
    let items = match known.map(|(_, known)| known) {
        Some(Mechanism::Gssapi) => {
            let message = "These listeners offer Kerberos (GSSAPI). Ottla needs a keytab with AES \
                           keys for the host names of its own brokers.";
            let fix = "Set kerberos.keytab, and copy sasl.kerberos.service.name and \
                       sasl.kerberos.principal.to.local.rules to [kerberos].";
            findings.difference(Check::Kerberos, message, fix)
        }
        None => {
            let message =
                format!("These listeners offer {mechanism}, which Ottla does not support.");
            findings.blocker(Check::Sasl, message, other)
        }
        Some(Mechanism::Plain) => {
            let message = "These listeners offer PLAIN, whose users are in a JAAS configuration \
                           and cannot be listed.";
            findings.difference(
                Check::Sasl,
                message,
                "Create each user with `ottla user set`.",
            )
        }
        Some(Mechanism::OauthBearer) => {
            let message = "These listeners offer OAUTHBEARER. Ottla accepts only signed tokens \
                           that have an issuer and an audience.";
            findings.difference(
                Check::Sasl,
                message,
                "Set oauth.jwks, oauth.issuer and oauth.audience.",
            )
        }
        Some(_) => return,
    };
    items.insert(listener.to_owned());
}
