//! The AMQP type system. Values are read in place, so decoding allocates nothing.

pub(crate) mod descriptor;
mod field;
mod value;

pub(crate) use field::Field;
pub(crate) use value::{Scalar, Value};
