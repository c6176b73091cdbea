//! Starts a broker's AMQP service, if this build has it.

#[cfg(feature = "amqp")]
pub(crate) use ottla_amqp::Amqp;

#[cfg(not(feature = "amqp"))]
pub(crate) struct Amqp;

#[cfg(not(feature = "amqp"))]
#[expect(
    clippy::unused_async,
    clippy::unused_self,
    reason = "it stands in for the service"
)]
impl Amqp {
    pub(crate) async fn start(
        _: ottla_http_server::site::LocalBroker<'_>,
        config: &ottla_config::Config,
    ) -> std::io::Result<Self> {
        match config.amqp.listen {
            None => Ok(Self),
            Some(_) => Err(std::io::Error::other(
                "amqp.listen is set, but this build has no AMQP port: install a package, or build with `--features amqp`",
            )),
        }
    }

    pub(crate) const fn address(&self) -> Option<std::net::SocketAddr> {
        None
    }

    pub(crate) async fn close(self) {}
}
