//! Tests of the Protobuf format through `ProtobufSchema`.

mod bad_input;
mod compatibility;
mod generated;
mod records;
mod support;
mod text;
mod values;
