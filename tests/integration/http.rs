//! Tests the schema registry, schema validation and the HTTP gateway through the real binary.

mod bad_input;
mod client;
mod decoding;
mod gateway_fields;
mod gateway_produce;
mod gateway_queues;
mod gateway_read;
mod guards;
mod kit;
mod not_text;
mod permissions;
mod ports;
mod registry;
mod registry_formats;
mod registry_settings;
mod released;
mod rest_proxy;
mod tables;
mod unencoded;
mod validation;
