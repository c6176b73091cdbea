//! Copies a schema registry with its ids, for `ottla schema import` and cluster links.

pub mod apply;
pub mod catalog;
pub mod download;
pub mod plan;
