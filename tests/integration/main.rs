//! Tests that run a whole broker, in this process or as the real binary. They share one binary to
//! save build time.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod activity;
mod activity_interleavings;
mod apis;
mod bench;
mod beside_kafka;
mod closed_output;
mod codec;
mod connection_sources;
mod destructive;
mod dev;
mod embedded;
mod follower_fetch;
mod follower_throttle;
mod hostile;
mod http;
mod internal_topics;
mod links;
mod man;
mod partitions;
mod proto;
mod reference;
mod replication_factor;
mod security;
mod storage_commands;
mod storage_released;
mod support;
mod tenants;
mod typing;
mod views;
