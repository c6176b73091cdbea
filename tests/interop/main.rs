//! Tests against independent implementations of the Kafka protocol: librdkafka and the
//! kafka-protocol crate. Both take minutes to compile, so these tests need the `interop` feature.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod codec_fields;
mod codec_oracle;
mod data;
mod embedded;
mod rdkafka_client;
mod record_oracle;

#[allow(dead_code, reason = "tests/integration uses the rest")]
#[path = "../integration/codec"]
mod codec {
    pub mod debug;
    pub mod generator;
}

#[allow(dead_code, reason = "tests/integration uses the rest")]
#[path = "../integration/support"]
mod support {
    pub mod cli;
    pub mod client;
    pub mod connection;
    pub mod port;
    pub mod process;
    pub mod server;
    pub mod terminal;
}
