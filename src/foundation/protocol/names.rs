//! The kinds of names in messages, by which a broker maps a tenant's names (decision 50).

use crate::value::Text;

/// What a field holds. It is declared with the attribute `[is Kind]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    /// Nothing that belongs to a tenant.
    Plain,
    /// A name that is only looked up within the tenant, or a pattern of such names.
    Local,
    /// A topic id, which the handler resolves within the tenant.
    Id,
    /// A topic's name. An empty one names no topic.
    Topic,
    /// A group id or a transactional id, which may be empty.
    Key,
    /// The name of a config resource of this type.
    Resource(i8),
    /// A user's name in state that tenants share.
    User,
    /// The cluster's id.
    Cluster,
    /// Text or JSON that may mention names.
    Message,
}

/// Receives the classified fields of a message.
pub struct NameVisitor<'a> {
    /// The message's version. Fields that it lacks are skipped.
    pub version: i16,
    /// Called with each name, which it may replace.
    pub visit: &'a mut dyn FnMut(NameKind, &mut Text),
}

/// Yields the kind in a field's attributes. Its argument is another field of `$message`.
#[macro_export]
macro_rules! name_kind {
    ($message:ident) => { $crate::names::NameKind::Plain };
    ($message:ident [is $kind:ident $($field:ident)?] $($rest:tt)*) => {
        $crate::names::NameKind::$kind $(($message.$field))?
    };
    ($message:ident [$($other:tt)*] $($rest:tt)*) => { $crate::names::name_kind!($message $($rest)*) };
}

pub use name_kind;
