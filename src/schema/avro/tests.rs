//! Tests through the interface of [`AvroSchema`](super::AvroSchema).

mod evolution;
mod fuzz;
mod records;
mod support;
mod text;
