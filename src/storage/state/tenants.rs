//! The controller's state about tenants and views (decision 50). Requires cluster version 17.

mod change;
mod registry;
mod tenant;
mod views;

pub use change::TenantChange;
pub use registry::{Selection, TenantRegistry};
pub use tenant::{Limit, Tenant, TenantSettings};
pub use views::{View, Views};
