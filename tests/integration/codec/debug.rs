//! Reads what `derive(Debug)` prints, so that two codecs' structs can be compared field by field by
//! their names.

use std::collections::BTreeMap;

/// Fields from versions that the other codec does not support, each paired with a prefix of its
/// message name.
const NEWER_FIELDS: &[(&str, &str)] = &[
    ("ApiVersionsRequest", "cluster_id"),
    ("ApiVersionsRequest", "node_id"),
    ("DeleteGroupsResponse", "error_message"),
    ("DescribeLogDirsResponse", "is_cordoned"),
    ("DescribeShareGroupOffsetsResponse", "lag"),
    ("ShareAcknowledgeRequest", "is_renew_ack"),
    ("ShareAcknowledgeResponse", "acquisition_lock_timeout_ms"),
    ("ShareFetchRequest", "is_renew_ack"),
    ("ShareFetchRequest", "share_acquire_mode"),
    ("TxnOffsetCommit", "topic_id"),
    ("WriteTxnMarkersRequest", "transaction_version"),
];
/// Fields that have a different name in the other codec. Kafka has since renamed the first, and the
/// second is a Rust keyword.
const RENAMED: &[(&str, &str)] = &[
    ("generation_id_or_member_epoch", "generation_id"),
    ("match_name", "_match"),
];

/// A parsed `Debug` value. Single-value wrappers (`Some(x)`, newtypes) are unwrapped.
#[derive(Debug, PartialEq)]
pub enum Value {
    /// A struct's fields.
    Struct(BTreeMap<String, Value>),
    /// A list's elements.
    List(Vec<Value>),
    /// Anything else, as printed.
    Atom(String),
}

impl Value {
    /// Asserts that `other` has every field of this value with the same content; it may have more
    /// fields.
    pub fn assert_said_by(&self, other: &Self, what: &str) {
        match (self, other) {
            (Self::Struct(ours), Self::Struct(theirs)) => {
                let is_newer = |name: &str| {
                    NEWER_FIELDS
                        .iter()
                        .any(|(of, field)| what.starts_with(of) && name == *field)
                };
                for (name, value) in ours.iter().filter(|(name, _)| !is_newer(name)) {
                    let said = theirs
                        .get(name)
                        .or_else(|| theirs.get(RENAMED.iter().find(|(ours, _)| name == ours)?.1));
                    let said = said.unwrap_or_else(|| panic!("{what}: they have no field {name}"));
                    value.assert_said_by(said, &format!("{what}, {name}"));
                }
            }
            (Self::List(ours), Self::List(theirs)) if ours.len() == theirs.len() => {
                ours.iter()
                    .zip(theirs)
                    .for_each(|(value, said)| value.assert_said_by(said, what));
            }
            // Where the version lacks a field, we have null and Kafka's default is empty.
            (Self::Atom(ours), Self::Atom(theirs)) if ours == "None" && theirs == "\"\"" => {}
            (Self::Atom(ours), Self::List(theirs)) if ours == "None" && theirs.is_empty() => {}
            // Records are compared as bytes.
            (Self::Atom(ours), Self::Atom(_)) if ours.ends_with(" bytes of records") => {}
            // An id that only the other codec prints as a UUID.
            (Self::List(ours), Self::Atom(theirs)) if ours.len() == 16 => {
                let hex = ours.iter().map(|byte| match byte {
                    Self::Atom(byte) => format!("{:02x}", byte.parse::<u8>().expect("a byte")),
                    _ => panic!("{what}: not bytes"),
                });
                assert_eq!(hex.collect::<String>(), theirs.replace('-', ""), "{what}");
            }
            _ => assert_eq!(self, other, "{what}"),
        }
    }
}

/// Reads a printed value.
pub fn parse(text: &str) -> Value {
    let mut rest = text;
    let value = value(&mut rest);
    assert!(rest.is_empty(), "left over: {rest}");
    value
}

fn eat(rest: &mut &str, token: &str) -> bool {
    rest.strip_prefix(token)
        .map(|after| *rest = after)
        .is_some()
}

fn value(rest: &mut &str) -> Value {
    if eat(rest, "[") {
        let mut list = Vec::new();
        while !eat(rest, "]") {
            list.push(value(rest));
            eat(rest, ", ");
        }
        return Value::List(list);
    }
    let word = rest
        .find(|c: char| !c.is_alphanumeric() && c != '_')
        .unwrap_or(rest.len());
    let (name, after) = rest.split_at(word);
    if let Some(after) = after.strip_prefix(" { ") {
        *rest = after;
        return fields(rest);
    }
    if let Some(after) = after.strip_prefix('(').filter(|_| !name.is_empty()) {
        *rest = after;
        let inner = value(rest);
        assert!(eat(rest, ")"), "one value in {name}");
        return inner;
    }
    atom(rest)
}

fn fields(rest: &mut &str) -> Value {
    let mut fields = BTreeMap::new();
    while !eat(rest, " }") {
        let (name, after) = rest.split_once(": ").expect("a field has a name");
        *rest = after;
        fields.insert(name.to_owned(), value(rest));
        eat(rest, ", ");
    }
    Value::Struct(fields)
}

/// Reads up to a comma or closing bracket outside of quotes and parentheses.
fn atom(rest: &mut &str) -> Value {
    let (mut quoted, mut escaped, mut depth) = (false, false, 0);
    let end = rest.find(|c: char| {
        if escaped {
            escaped = false;
            return false;
        }
        match c {
            '\\' => escaped = true,
            '"' => quoted = !quoted,
            _ if quoted => {}
            '(' | '{' => depth += 1,
            ')' | '}' | ']' if depth == 0 => return true,
            ')' | '}' => depth -= 1,
            ',' if depth == 0 => return true,
            _ => {}
        }
        false
    });
    let (atom, after) = rest.split_at(end.unwrap_or(rest.len()));
    // The space before a struct's closing brace belongs to the brace.
    let trimmed = atom.trim_end();
    *rest = if after.starts_with('}') {
        &rest[trimmed.len()..]
    } else {
        after
    };
    let number = trimmed
        .strip_suffix(')')
        .and_then(|atom| atom.rsplit_once(" ("))
        .filter(|_| !trimmed.starts_with('"'));
    Value::Atom(number.map_or(trimmed, |(_, number)| number).to_owned())
}
