//! Loads the configuration and validates combinations of keys.

use crate::host_port::HostPort;
use crate::listener::{ClientCertificates, Listener};
use crate::problem::{Problem, Problems, ValueOrigin};
use crate::read::Sources;
use crate::security::{CertificateFiles, Mechanism, PeerTls};
use crate::{Config, Kafka, listener, read};

/// The broker id key, which must be set explicitly if `cluster.seeds` is set.
const BROKER_ID: &str = "broker.id";
const NO_CERTIFICATE: &str =
    "set tls.dir, or tls.cert and tls.key (`ottla cluster certs` creates them)";

impl Config {
    /// Loads and validates a configuration. Flags override the environment, which overrides the
    /// file, which overrides the defaults.
    ///
    /// # Errors
    /// Returns all problems found in the file, the environment and the flags, in that order. If the
    /// individual values are valid, returns any conflicts between keys instead.
    pub fn load(sources: &Sources<'_>) -> Result<Self, Problems> {
        let mut config = Self::default();
        let (origins, mut problems) = read::read(sources, &mut config);
        if problems.is_empty() {
            if !config.cluster.seeds.is_empty() && !origins.contains_key(BROKER_ID) {
                let what = "must be set to a unique value on each broker when cluster.seeds is set"
                    .to_owned();
                problems.push(Problem {
                    origin: ValueOrigin::Default,
                    key: BROKER_ID.into(),
                    what,
                    suggestion: None,
                });
            }

            // If `[kafka]` contains only `[[kafka.listener]]` tables, the first one replaces the
            // default unauthenticated listener.
            let has_only_list = origins
                .keys()
                .filter(|key| key.starts_with("kafka."))
                .eq([listener::KEY]);
            if has_only_list && !config.kafka.listeners.is_empty() {
                let mut listeners = std::mem::take(&mut config.kafka.listeners);
                let Listener {
                    name,
                    listen,
                    advertise,
                    protocol,
                    client_certificates,
                } = listeners.remove(0);
                let name = Some(name);
                config.kafka = Kafka {
                    listen,
                    advertise,
                    protocol,
                    client_certificates,
                    name,
                    listeners,
                    ..config.kafka
                };
            }

            let found = [
                config.validate(),
                config.validate_listeners(),
                config.validate_security(),
                config.storage.conflicts(&config.broker.data_dir),
                config.tables.conflicts(&config.storage),
            ];
            problems.extend(found.into_iter().flatten().map(|(key, what)| {
                let key = if has_only_list && key.starts_with("kafka.") {
                    listener::KEY
                } else {
                    key
                };
                let origin = origins.get(key).cloned().unwrap_or(ValueOrigin::Default);
                Problem {
                    origin,
                    key: key.into(),
                    what,
                    suggestion: None,
                }
            }));
        }
        if problems.is_empty() {
            Ok(config)
        } else {
            Err(Problems(problems))
        }
    }

    /// Returns the effective TLS mode for inter-broker connections.
    #[must_use]
    pub fn peer_tls(&self) -> PeerTls {
        match self.cluster.tls {
            _ if self.cluster.seeds.is_empty() => PeerTls::Off,
            Some(chosen) => chosen,
            None if self.tls.files_of(&self.cluster.certificate).cert.is_some() => {
                PeerTls::Required
            }
            None => PeerTls::Off,
        }
    }

    /// Returns the enabled SASL mechanisms that have what they need.
    #[must_use]
    pub fn offered_mechanisms(&self) -> Vec<Mechanism> {
        let is_usable = |mechanism: &Mechanism| match mechanism {
            Mechanism::OauthBearer => self.oauth.jwks.is_some(),
            Mechanism::Gssapi => self.kerberos.keytab.is_some(),
            Mechanism::Plain | Mechanism::ScramSha256 | Mechanism::ScramSha512 => true,
        };
        self.security
            .mechanisms
            .iter()
            .copied()
            .filter(is_usable)
            .collect()
    }

    fn validate_listeners(&self) -> Vec<(&'static str, String)> {
        let (all, mut found) = (self.kafka.all_listeners(), Vec::new());
        for (at, it) in all.iter().enumerate() {
            let Listener {
                name,
                listen,
                advertise,
                protocol,
                client_certificates,
            } = it;
            let certificate = &self.kafka.certificate_of(it);
            let mut refuse =
                |key, what: String| found.push((if at == 0 { key } else { listener::KEY }, what));
            if at > 0 && advertise.as_ref().unwrap_or(listen).is_unspecified() {
                refuse(
                    listener::KEY,
                    format!(
                        "{name} needs an advertised address: set advertise to an address that \
                         clients can reach"
                    ),
                );
            }
            if all[..at].iter().any(|other| other.name == *name) {
                refuse(
                    listener::KEY,
                    format!("two listeners are called {name}: rename one of them"),
                );
            }

            let files = self.tls.files_of(certificate);
            if certificate.cert.is_some() != certificate.key.is_some() {
                refuse(
                    "kafka.cert",
                    format!("{name} needs both cert and key, or neither"),
                );
            }
            if !protocol.has_tls() && *certificate != CertificateFiles::default() {
                refuse(
                    "kafka.protocol",
                    format!("{name} has certificate files but no TLS: use SSL or SASL_SSL"),
                );
            }
            if protocol.has_tls() && files.cert.is_none() {
                refuse(
                    "kafka.protocol",
                    format!("{name} needs a certificate: {NO_CERTIFICATE}"),
                );
            }
            match client_certificates {
                ClientCertificates::None => {}
                _ if !protocol.has_tls() => {
                    refuse(
                        "kafka.client_certificates",
                        format!("{name} has no TLS, so clients cannot present certificates"),
                    );
                }
                _ if files.ca.is_none() => {
                    refuse(
                        "kafka.client_certificates",
                        format!("{name} needs tls.ca to verify client certificates"),
                    );
                }
                _ => {}
            }
        }
        found
    }

    fn validate_security(&self) -> Vec<(&'static str, String)> {
        let (tls, oauth, has_peer_tls) = (&self.tls, &self.oauth, self.peer_tls() != PeerTls::Off);
        let (cluster, admin) = (
            tls.files_of(&self.cluster.certificate),
            tls.files_of(&self.admin.certificate),
        );
        let is_half = |own: &CertificateFiles| own.cert.is_some() != own.key.is_some();
        let has_client_certificate = tls.files_of(&CertificateFiles::default()).cert.is_some()
            || self
                .kafka
                .all_listeners()
                .iter()
                .any(|it| it.protocol.has_tls());
        let is_scram =
            |it: &Mechanism| matches!(it, Mechanism::ScramSha256 | Mechanism::ScramSha512);
        let rules = [
            (
                is_half(&self.cluster.certificate),
                "cluster.cert",
                "needs both cluster.cert and cluster.key, or neither",
            ),
            (
                is_half(&self.admin.certificate),
                "admin.cert",
                "needs both admin.cert and admin.key, or neither",
            ),
            (
                self.admin.certificate.cert.is_some() && !self.admin.tls,
                "admin.cert",
                "needs admin.tls = true",
            ),
            (
                tls.dir.is_none() && tls.cert.is_some() && tls.key.is_none(),
                "tls.cert",
                "needs tls.key",
            ),
            (
                tls.dir.is_none() && tls.key.is_some() && tls.cert.is_none(),
                "tls.key",
                "needs tls.cert",
            ),
            (
                has_peer_tls && cluster.cert.is_none(),
                "cluster.tls",
                NO_CERTIFICATE,
            ),
            (
                has_peer_tls && cluster.cert.is_some() && cluster.ca.is_none(),
                "cluster.tls",
                "brokers check each other's certificates: set tls.ca, or cluster.tls = \"off\"",
            ),
            (
                self.admin.tls && admin.cert.is_none(),
                "admin.tls",
                NO_CERTIFICATE,
            ),
            (
                self.registry.tls && !has_client_certificate,
                "registry.tls",
                NO_CERTIFICATE,
            ),
            (
                self.gateway.tls && !has_client_certificate,
                "gateway.tls",
                NO_CERTIFICATE,
            ),
            (
                self.amqp.tls && !has_client_certificate,
                "amqp.tls",
                NO_CERTIFICATE,
            ),
            (
                oauth.jwks.is_some() && (oauth.issuer.is_none() || oauth.audience.is_empty()),
                "oauth.jwks",
                "needs oauth.issuer and oauth.audience: without them, tokens issued for any other \
                 service would be accepted",
            ),
            (
                self.security.mechanisms == [Mechanism::Gssapi] && self.kerberos.keytab.is_none(),
                "security.mechanisms",
                "GSSAPI needs kerberos.keytab",
            ),
            (
                self.kerberos.keytab.is_some()
                    && !self.security.mechanisms.contains(&Mechanism::Gssapi),
                "kerberos.keytab",
                "has no effect unless security.mechanisms includes GSSAPI",
            ),
            (
                self.delegation_tokens.secret.is_some()
                    && !self.security.mechanisms.iter().any(is_scram),
                "delegation_tokens.secret",
                "needs a SCRAM mechanism in security.mechanisms, with which tokens authenticate",
            ),
            (
                self.audit.file.is_some() && self.audit.topic.is_some(),
                "audit.topic",
                "cannot be set together with audit.file",
            ),
        ];
        rules
            .into_iter()
            .filter(|(is_broken, ..)| *is_broken)
            .map(|(_, key, what)| (key, what.to_owned()))
            .collect()
    }

    /// Finds values that are valid on their own but conflict with each other. Returns the offending
    /// key and a message for each conflict.
    fn validate(&self) -> Vec<(&'static str, String)> {
        let mut found = Vec::new();
        if self.kafka.listen.is_unspecified() && self.kafka.advertise.is_none() {
            found.push((
                "kafka.listen",
                format!(
                    "{} listens on every interface and cannot be advertised to clients; set \
                     kafka.advertise to an address that clients can reach, like advertise = \
                     \"broker-1.example.com:{}\"",
                    self.kafka.listen, self.kafka.listen.port
                ),
            ));
        }
        if self
            .kafka
            .advertise
            .as_ref()
            .is_some_and(HostPort::is_unspecified)
        {
            found.push((
                "kafka.advertise",
                "clients cannot connect to an unspecified address".into(),
            ));
        }

        if !self.cluster.seeds.is_empty()
            && self.cluster.listen.is_unspecified()
            && self.cluster.advertise.is_none()
        {
            found.push((
                "cluster.listen",
                format!(
                    "{} listens on every interface and cannot be advertised to other brokers; set \
                     cluster.advertise to an address that they can reach, like advertise = \
                     \"broker-1.example.com:{}\"",
                    self.cluster.listen, self.cluster.listen.port
                ),
            ));
        }
        let pointless = self
            .cluster
            .advertise
            .iter()
            .map(|it| ("cluster.advertise", it));
        for (key, address) in
            pointless.chain(self.cluster.seeds.iter().map(|it| ("cluster.seeds", it)))
        {
            if address.is_unspecified() {
                found.push((key, format!("other brokers cannot connect to {address}")));
            }
        }
        if let Some(seed) = self.cluster.seeds.iter().find(|seed| seed.port == 0) {
            found.push(("cluster.seeds", format!("{seed} has no port")));
        }
        found.extend(self.shared_addresses());

        if self.groups.session_timeout_max_ms < self.groups.session_timeout_min_ms {
            found.push((
                "groups.session_timeout_max_ms",
                format!(
                    "{} is less than groups.session_timeout_min_ms, {}: no member could join a \
                     group",
                    self.groups.session_timeout_max_ms, self.groups.session_timeout_min_ms
                ),
            ));
        }
        found.extend(self.queues.empty_ranges());
        let heartbeat_ms = i64::from(self.groups.consumer_heartbeat_interval_ms);
        if heartbeat_ms >= i64::from(self.groups.consumer_session_timeout_ms) {
            found.push((
                "groups.consumer_heartbeat_interval_ms",
                format!(
                    "{heartbeat_ms} is not less than groups.consumer_session_timeout_ms, {}: \
                     sessions would expire between heartbeats",
                    self.groups.consumer_session_timeout_ms
                ),
            ));
        }

        if self.limits.in_flight_bytes < u64::from(self.limits.request_bytes) {
            found.push((
                "limits.in_flight_bytes",
                format!(
                    "{} is less than limits.request_bytes, {}: a request of the maximum size \
                     could never be read",
                    self.limits.in_flight_bytes, self.limits.request_bytes
                ),
            ));
        }
        found
    }

    /// Finds listeners that are configured with the same address.
    fn shared_addresses(&self) -> Vec<(&'static str, String)> {
        let cluster = (!self.cluster.seeds.is_empty()).then_some(&self.cluster.listen);
        let all = [
            ("kafka.listen", Some(&self.kafka.listen)),
            ("cluster.listen", cluster),
            ("admin.listen", self.admin.listen.as_ref()),
            ("registry.listen", self.registry.listen.address()),
            ("gateway.listen", self.gateway.listen.address()),
            ("amqp.listen", self.amqp.listen.as_ref()),
        ];
        let all = all.into_iter().chain(
            self.kafka
                .listeners
                .iter()
                .map(|it| (listener::KEY, Some(&it.listen))),
        );
        let fixed: Vec<_> = all
            .map(|(key, address)| (key, address.filter(|address| address.port != 0)))
            .collect();
        let mut found = Vec::new();
        for (at, (key, address)) in fixed.iter().enumerate() {
            let Some(address) = address else { continue };
            if let Some((other, _)) = fixed[..at]
                .iter()
                .find(|(_, taken)| *taken == Some(*address))
            {
                found.push((*key, format!("{address} is already used by {other}")));
            }
        }
        found
    }
}
