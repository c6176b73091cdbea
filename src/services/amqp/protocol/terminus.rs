//! What an attach frame asks for.

use crate::codec::{Value, descriptor};
use crate::fault::{Fault, Result, condition};

/// The longest link name and address.
const NAME_BYTES_MAX: usize = 1024;

/// What the peer does on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Producer,
    Consumer,
    /// It declares and discharges transactions.
    Controller,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Queue,
    Topic,
}

/// The source of a consumer, or the target of a producer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terminus {
    pub(crate) address: Option<String>,
    /// The kind that the capabilities name.
    pub(crate) kind: Option<Kind>,
    pub(crate) is_dynamic: bool,
    pub(crate) is_durable: bool,
    pub(crate) is_shared: bool,
    /// Whether the distribution mode is `copy`.
    pub(crate) is_copied: bool,
    pub(crate) selector: Option<String>,
    pub(crate) is_no_local: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Attach {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// A consumer without a source looks up its subscription.
    pub(crate) terminus: Option<Terminus>,
    /// Whether the subscription's name does not depend on the container id.
    pub(crate) is_global: bool,
}

fn name(value: Value<'_>, what: &str) -> Result<Option<String>> {
    match value.text()? {
        Some(text) if text.len() > NAME_BYTES_MAX => Err(Fault::limit(format!(
            "{what} may have {NAME_BYTES_MAX} bytes."
        ))),
        text => Ok(text.map(str::to_owned)),
    }
}

impl Attach {
    /// An error refuses only the link.
    pub(super) fn parse(frame: Value<'_>, is_consumer: bool) -> Result<Self> {
        let [
            link_name,
            _,
            _,
            _,
            _,
            source,
            target,
            unsettled,
            _,
            _,
            _,
            _,
            desired,
        ] = frame.fields();
        if unsettled.items().next().is_some() {
            return Err(Fault::unsupported(
                "Links cannot be resumed. Attach without unsettled deliveries.",
            ));
        }
        let mut attach = Self {
            name: name(link_name, "A link name")?.unwrap_or_default(),
            role: if is_consumer {
                Role::Consumer
            } else {
                Role::Producer
            },
            terminus: None,
            is_global: desired.symbols().any(|it| it == "global"),
        };
        let terminus = if is_consumer { source } else { target };
        match (terminus.descriptor, is_consumer) {
            _ if terminus.is_null() => {}
            (Some(descriptor::SOURCE), true) => {
                let [.., mode, filters, _, _, capabilities] = terminus.fields::<11>();
                let mut source = Terminus::parse(terminus, capabilities)?;
                source.is_copied = mode.text()? == Some("copy");
                source.add_filters(filters)?;
                attach.is_global |= capabilities.symbols().any(|it| it == "global");
                attach.terminus = Some(source);
            }
            (Some(descriptor::TARGET), false) => {
                let [.., capabilities] = terminus.fields::<7>();
                attach.terminus = Some(Terminus::parse(terminus, capabilities)?);
            }
            (Some(descriptor::COORDINATOR), false) => {
                let [capabilities] = terminus.fields();
                let is_xa = |it| {
                    matches!(
                        it,
                        "amqp:distributed-transactions" | "amqp:promotable-transactions"
                    )
                };
                if capabilities.symbols().any(is_xa) {
                    return Err(Fault::unsupported(
                        "Distributed (XA) transactions are not supported. Use local transactions.",
                    ));
                }
                attach.role = Role::Controller;
            }
            _ => {
                return Err(Fault::malformed(
                    "The source or target has an unknown type.",
                ));
            }
        }
        Ok(attach)
    }
}

impl Terminus {
    fn parse(terminus: Value<'_>, capabilities: Value<'_>) -> Result<Self> {
        let [address, durable, _, _, dynamic] = terminus.fields();
        let kind = capabilities.symbols().find_map(|it| match it {
            "queue" | "temporary-queue" => Some(Kind::Queue),
            "topic" | "temporary-topic" => Some(Kind::Topic),
            _ => None,
        });
        Ok(Self {
            address: name(address, "An address")?.filter(|it| !it.is_empty()),
            kind,
            is_dynamic: dynamic.flag()?,
            is_durable: durable.uint()?.is_some_and(|it| it > 0),
            is_shared: capabilities.symbols().any(|it| it == "shared"),
            ..Self::default()
        })
    }

    fn add_filters(&mut self, filters: Value<'_>) -> Result<()> {
        for (key, filter) in filters
            .entries()
            .filter(|it| !it.1.is_null() || it.1.descriptor.is_some())
        {
            match filter.descriptor {
                Some(descriptor::SELECTOR_FILTER) if self.selector.is_some() => {
                    let why = "A link can have one selector. Combine them with AND.";
                    return Err(Fault::new(condition::INVALID_FIELD, why));
                }
                Some(descriptor::SELECTOR_FILTER) => {
                    let text = filter.text()?.filter(|it| !it.trim().is_empty());
                    self.selector = text.map(str::to_owned);
                }
                Some(descriptor::NO_LOCAL_FILTER) => self.is_no_local = true,
                _ => {
                    return Err(Fault::unsupported(format!(
                        "The filter {:?} is not supported. The supported filters are \
                         apache.org:selector-filter:string and apache.org:no-local-filter:list.",
                        key.text()?.unwrap_or_default()
                    )));
                }
            }
        }
        Ok(())
    }
}
