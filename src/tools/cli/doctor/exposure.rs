//! Checks what unauthenticated clients on the network can do or read.

use ottla_config::{Config, HostPort, Listener, Mechanism, PeerTls};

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
    public.retain(|listener| {
        network.is_public(&listener.listen) || !config.kafka.proxies_of(listener).is_empty()
    });
    let mut found = vec![
        open_ports(config, network, &public, &enforces),
        acls(config, &enforces),
    ];
    let (admin, gateway) = (admin(config, network), gateway(config, network));
    if admin.severity != Severity::Ok || gateway.is_none() {
        found.push(admin);
    }
    found.extend(gateway);
    found.extend(Check::Cleartext.or_ok(
        [cleartext(config, &public), cleartext_http(config, network)].concat(),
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
    // The registry accepts remote clients anonymously only if a Kafka listener does, or if the
    // operator has allowed it.
    let has_anonymous = config
        .kafka
        .all_listeners()
        .iter()
        .any(|it| !it.authenticates());
    if !open.is_empty() || (has_anonymous && config.security.open && !is_guarded) {
        let registry = config
            .registry
            .listen
            .address()
            .filter(|it| network.is_public(it));
        open.extend(registry.map(|listen| format!("{listen} (the schema registry)")));
    }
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

/// Without `admin.token`, the gateway shows anonymous remote clients what the console shows them.
fn gateway(config: &Config, network: &Network) -> Option<Finding> {
    let listen = config
        .gateway
        .listen
        .address()
        .filter(|it| network.is_public(it))?;
    let listeners = config.kafka.all_listeners();
    let knows_users = listeners.iter().any(Listener::authenticates);
    let is_open =
        |it: &Listener| !it.authenticates() && (!knows_users || network.is_public(&it.listen));
    (config.admin.token.is_none() && listeners.iter().any(is_open)).then(|| {
        Check::AdminPort.finding(
            downgrade_if_open(config, Severity::Warning),
            format!("{listen} (the gateway) exposes topic names and offsets to any host that can reach it"),
            "in [admin]: token = \"file:/etc/ottla/admin.token\", or in [gateway]: listen = \"127.0.0.1:8082\"",
        )
    })
}

/// HTTP and AMQP clients send the password itself, whichever SASL mechanisms are enabled.
fn cleartext_http(config: &Config, network: &Network) -> Vec<Finding> {
    let has_sasl = config
        .kafka
        .all_listeners()
        .iter()
        .any(|it| it.protocol.has_sasl());
    let ports = [
        (
            "registry",
            config.registry.listen.address(),
            config.registry.tls,
        ),
        (
            "gateway",
            config.gateway.listen.address(),
            config.gateway.tls,
        ),
        ("amqp", config.amqp.listen.as_ref(), config.amqp.tls),
    ];
    let warning = |(section, listen, has_tls): (&str, Option<&HostPort>, bool)| {
        let listen = listen.filter(|it| has_sasl && !has_tls && network.is_public(it))?;
        Some(Check::Cleartext.warning(
            format!("{listen} (the {section}) accepts passwords or tokens without TLS"),
            format!("in [{section}]: tls = true"),
        ))
    };
    ports.into_iter().filter_map(warning).collect()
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
