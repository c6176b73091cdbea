//! Reads and renders the JSON of records as text, without building a document. A parsed document
//! would round numbers, drop duplicate keys and reorder the others.

pub(crate) mod render;
