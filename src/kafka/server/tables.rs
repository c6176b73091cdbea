//! The hook for Iceberg tables, which only some builds have.

use ottla_net::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaTableRequest;
use ottla_protocol::messages::table::TableAction;

/// A table that a client may see.
pub struct VisibleTable {
    /// The table's name.
    pub name: String,
    /// Whether the client may also read its topic.
    pub may_read: bool,
}

/// The tables, which run above the broker.
pub trait TableApi: Send + Sync + 'static {
    /// Carries out an authorized request about `tables`, and returns the result as JSON.
    fn handle<'a>(
        &'a self,
        action: TableAction,
        request: &'a OttlaTableRequest,
        tables: Vec<VisibleTable>,
    ) -> BoxFuture<'a, Result<Vec<u8>, (ErrorCode, String)>>;
}
