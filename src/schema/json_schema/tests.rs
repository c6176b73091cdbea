//! Tests through the methods of `JsonSchema`.

mod compatibility;
mod generated;
mod limits;
mod parsing;
mod records;
mod support;
