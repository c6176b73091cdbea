//! Tests through the methods of `Schema`.

mod compatibility;
mod generated;
mod limits;
mod oracle;
mod parsing;
mod records;
mod support;
