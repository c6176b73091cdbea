//! Checks what unauthenticated clients on the network can do or read.

use ottla_config::{Config, Listener, Mechanism, PeerTls};

use super::cluster::Cluster;
use super::finding::{Check, Finding, Observation, Severity};
use super::network::Network;

pub(super) fn evaluate(
    config: &Config,
    network: &Network,
    cluster: &Observation<Cluster>,
) -> Vec<Finding> {
    let enforces = cluster
        .as_ref()
        .map_err(String::clone)
        .and_then(|cluster| cluster.enforces_acls.clone());
    let mut public = config.kafka.all_listeners();
    public.retain(|listener| network.is_public(&listener.listen));
    let mut found = vec![
        open_ports(config, network, &public, &enforces),
        acls(config, &enforces),
        admin(config, network),
    ];
    found.extend(Check::Cleartext.or_ok(
        cleartext(config, &public),
        "no non-loopback listener accepts passwords without TLS",
    ));
    found
}

/// Lowers `severity` to a note if the operator has explicitly allowed open access with
/// `security.open`.
fn downgrade_if_open(config: &Config, severity: Severity) -> Severity {
    if config.security.open {
        Severity::Note
    } else {
        severity
    }
}

fn open_ports(
    config: &Config,
    network: &Network,
    public: &[Listener],
    enforces: &Observation<bool>,
) -> Finding {
    // A cluster that is bootstrapped with a super user enforces ACLs.
    let enforces = enforces.clone().unwrap_or(config.security.has_super_user());
    let is_guarded = enforces
        && !config
            .security
            .super_users
            .iter()
            .any(|user| user == "User:ANONYMOUS");
    let open = public
        .iter()
        .filter(|listener| !listener.authenticates() && !is_guarded);
    let mut open: Vec<String> = open
        .map(|listener| format!("{} (for clients)", listener.listen))
        .collect();
    let cluster = &config.cluster;
    if !cluster.seeds.is_empty()
        && network.is_public(&cluster.listen)
        && config.peer_tls() != PeerTls::Required
    {
        open.push(format!("{} (for brokers)", cluster.listen));
    }

    if open.is_empty() {
        return Check::UnauthenticatedAccess
            .ok("no port is open to unauthenticated remote clients");
    }
    Check::UnauthenticatedAccess.finding(
        downgrade_if_open(config, Severity::Problem),
        format!(
            "any client that can reach {} can read, change and delete everything",
            open.join(" or ")
        ),
        "`ottla cluster certs --dir certs` prints the settings that secure a new cluster; \
         docs/guides/security.md explains how to secure a running one",
    )
}

fn acls(config: &Config, enforces: &Observation<bool>) -> Finding {
    let knows_users = config
        .kafka
        .all_listeners()
        .iter()
        .any(Listener::authenticates);
    if !knows_users && !config.security.has_super_user() {
        return Check::Acls.ok("ACLs do not apply because clients are not authenticated");
    }
    Check::Acls.of(enforces, |enforces| match enforces {
        true => Check::Acls.ok("ACLs are enforced"),
        false => Check::Acls.warning(
            "ACLs are not enforced: any client that can connect is allowed all operations",
            "ottla acl enforce",
        ),
    })
}

fn admin(config: &Config, network: &Network) -> Finding {
    match config
        .admin
        .listen
        .as_ref()
        .filter(|listen| network.is_public(listen))
    {
        Some(listen) if config.admin.token.is_none() => Check::AdminPort.finding(
            downgrade_if_open(config, Severity::Warning),
            format!("{listen} exposes topic and group names to any host that can reach it"),
            "in [admin]: token = \"file:/etc/ottla/admin.token\", or listen = \"127.0.0.1:9644\"",
        ),
        Some(_) => Check::AdminPort.ok("the admin port requires a token"),
        None => Check::AdminPort.ok("the admin port is not reachable from other hosts"),
    }
}

fn cleartext(config: &Config, public: &[Listener]) -> Vec<Finding> {
    let is_plain = |it: &Mechanism| {
        *it == Mechanism::Plain || (*it == Mechanism::OauthBearer && config.oauth.jwks.is_some())
    };
    let takes_plain = config.security.mechanisms.iter().any(is_plain);
    let listener = |it: &Listener| {
        Check::Cleartext.warning(
            format!("{} accepts passwords or tokens without TLS", it.listen),
            "set protocol = \"SASL_SSL\" for this listener, or in [security]: mechanisms = \
             [\"SCRAM-SHA-256\", \"SCRAM-SHA-512\"]",
        )
    };
    let bare = public
        .iter()
        .filter(|it| takes_plain && it.protocol.has_sasl() && !it.protocol.has_tls());
    let mut found: Vec<Finding> = bare.map(listener).collect();
    if config
        .oauth
        .jwks
        .as_ref()
        .is_some_and(|place| place.starts_with("http://"))
    {
        let message = "oauth.jwks is fetched without TLS: an attacker on the network path can \
                    authenticate as any user";
        found.push(Check::Cleartext.warning(message, "in [oauth]: jwks = an https URL, or a file"));
    }
    found
}
