//! Chooses the addresses of the schema registry, the gateway and the AMQP port in a local cluster.

use std::net::{Ipv4Addr, TcpListener};

use ottla_cli_common::connect::DEFAULT_PORT;

/// The environment variables of the addresses, each with its usual port.
const PORTS: [(&str, u16); 3] = [
    ("OTTLA_REGISTRY_LISTEN", 8081),
    ("OTTLA_GATEWAY_LISTEN", 8082),
    ("OTTLA_AMQP_LISTEN", AMQP_PORT),
];
const AMQP_PORT: u16 = 5672;
const ANY_PORT: &str = "127.0.0.1:0";

/// The values of `registry.listen`, `gateway.listen` and `amqp.listen` for broker 1.
pub(super) struct HttpPorts([String; 3]);

impl Default for HttpPorts {
    fn default() -> Self {
        Self([ANY_PORT; 3].map(str::to_owned))
    }
}

/// Fails if a loopback port is in use.
pub(super) fn check_free(port: u16) -> std::io::Result<()> {
    // Other systems would let a broker take over the loopback traffic of a wildcard listener.
    if ottla_base::platform::is_portable() {
        tokio::net::TcpSocket::new_v4().and_then(|socket| {
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::UNSPECIFIED, port).into())
        })?;
    }
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(drop)
}

impl HttpPorts {
    /// Moves the default ports by as much as the Kafka port is moved. A port that is taken, perhaps
    /// by the developer's own registry, is replaced by any free one.
    pub(super) fn choose(kafka_port: u16) -> Self {
        let is_free = |port: &u16| *port >= 1024 && check_free(*port).is_ok();
        Self(PORTS.map(|(variable, default)| {
            let port = kafka_port
                .checked_sub(DEFAULT_PORT - default)
                .filter(is_free);
            std::env::var(variable).unwrap_or_else(|_| match port {
                // The broker knows whether the data is from a release that had no such port.
                Some(port) if port == default && port != AMQP_PORT => "auto".to_owned(),
                Some(port) => format!("127.0.0.1:{port}"),
                None => ANY_PORT.to_owned(),
            })
        }))
    }

    /// Returns a broker's environment variables. The other brokers use any free ports, unless the
    /// developer has closed the port.
    pub(super) fn environment(&self, broker: u16) -> impl Iterator<Item = (&'static str, String)> {
        PORTS
            .iter()
            .zip(&self.0)
            .map(move |((variable, _), first)| {
                let address = if broker == 1 || first.is_empty() {
                    first
                } else {
                    ANY_PORT
                };
                (*variable, address.to_owned())
            })
    }
}

/// Replaces "any port" in a broker's environment with the addresses in its last ready line, if they
/// are still free, so that the URLs in the banner stay valid when the broker restarts.
pub(super) fn keep_addresses(environment: &mut [(&str, String)], ready_line: &str) {
    for (field, address) in ready_line.split(' ').filter_map(|it| it.split_once('=')) {
        let variable = format!("OTTLA_{}_LISTEN", field.to_uppercase());
        let is_any = |it: &&mut (&str, String)| it.0 == variable && it.1 == ANY_PORT;
        if let Some((_, value)) = environment.iter_mut().find(is_any)
            && TcpListener::bind(address).is_ok()
        {
            address.clone_into(value);
        }
    }
}

/// Returns the lines of the welcome message that have the URLs from the brokers' ready lines.
pub(super) fn urls<'a>(ready_lines: impl Iterator<Item = &'a str> + Clone) -> String {
    let mut text = String::new();
    let ports = [
        ("registry", "schema registry", "http"),
        ("gateway", "HTTP gateway", "http"),
        ("amqp", "AMQP 1.0 and JMS", "amqp"),
    ];
    for (field, name, scheme) in ports {
        let tls = std::env::var(format!("OTTLA_{}_TLS", field.to_uppercase()));
        let secure = if tls.is_ok_and(|it| it.eq_ignore_ascii_case("true")) {
            "s"
        } else {
            ""
        };
        let words = ready_lines.clone().flat_map(|line| line.split(' '));
        let addresses = words.filter_map(|word| word.strip_prefix(field)?.strip_prefix('='));
        let urls: Vec<_> = addresses
            .map(|address| format!("{scheme}{secure}://{address}"))
            .collect();
        text += &match urls.split_first() {
            None => continue,
            Some((first, [])) => format!("  {name}: {first}\n"),
            Some((first, [second, ..])) => {
                format!("  {name}: {first} (also on the other brokers, such as {second})\n")
            }
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_port_is_replaced_and_only_broker_1_has_fixed_ports() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let chosen = HttpPorts::choose(taken.local_addr().unwrap().port() + (DEFAULT_PORT - 8081));
        assert_eq!(chosen.0[0], ANY_PORT);

        let ports = HttpPorts(["auto".to_owned(), String::new(), String::new()]);
        let of = |broker| {
            ports
                .environment(broker)
                .take(2)
                .map(|it| it.1)
                .collect::<Vec<_>>()
        };
        assert_eq!([of(1), of(2)], [["auto", ""], [ANY_PORT, ""]]);
    }

    #[test]
    fn a_restarted_broker_keeps_an_address_that_is_free() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let line = format!(
            "ready registry=127.0.0.2:0 gateway={}",
            taken.local_addr().unwrap()
        );
        let mut environment: Vec<_> = HttpPorts::default().environment(2).collect();
        keep_addresses(&mut environment, &line);
        assert_eq!(
            [&environment[0].1, &environment[1].1],
            ["127.0.0.2:0", ANY_PORT]
        );
    }

    #[test]
    fn the_urls_are_those_of_the_ready_lines() {
        let lines = ["ready kafka=a:1 registry=a:2 in_ms=1", "ready registry=a:3"];
        assert_eq!(
            urls(lines.into_iter()),
            "  schema registry: http://a:2 (also on the other brokers, such as http://a:3)\n"
        );
    }
}
