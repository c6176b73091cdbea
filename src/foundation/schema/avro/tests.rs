//! Tests through the interface of [`AvroSchema`](super::AvroSchema).

mod conversions;
mod evolution;
mod fuzz;
mod records;
mod round_trip;
mod support;
mod text;
