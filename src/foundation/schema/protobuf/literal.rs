//! Converts between the literals of `.proto` source and encoded scalar values.

use super::kind::{Kind, int32, low_bits};
use super::lexer::parse_integer;
use super::tree::Value;
use super::types::Types;
use super::wire::Item;

/// Encodes a literal, or returns `None` if it is not a value of this scalar or enum type.
pub(super) fn encode_literal<'a>(types: &Types, kind: Kind, value: &'a Value) -> Option<Item<'a>> {
    let word = match (value, kind) {
        (Value::Text(bytes), Kind::String | Kind::Bytes) => return Some(Item::Bytes(bytes)),
        (Value::Word(word), _) => word.as_str(),
        _ => return None,
    };
    let bits = match kind {
        Kind::Bool => match word {
            "true" | "True" | "t" | "1" => 1,
            "false" | "False" | "f" | "0" => 0,
            _ => return None,
        },
        Kind::Float | Kind::Double => match parse_integer(word).filter(|it| *it != 0) {
            Some(integer) => kind.float_bits(&integer.to_string())?,
            None => kind
                .float_bits(word)
                .or_else(|| kind.float_bits(word.strip_suffix(['f', 'F'])?))?,
        },
        Kind::Enum(index) => {
            let number = types.enums[index].numbers.get(word).map(|it| (*it).into());
            kind.integer_bits(number.or_else(|| parse_integer(word))?)?
        }
        _ => kind.integer_bits(parse_integer(word)?)?,
    };
    Some(Item::Number(bits))
}

/// Returns the one literal by which the normalized text writes a scalar or enum value.
pub(super) fn decode_literal(types: &Types, kind: Kind, item: Item<'_>) -> Value {
    let bits = item.bits();
    Value::Word(match kind {
        Kind::String | Kind::Bytes => return Value::Text(item.bytes().to_vec()),
        Kind::Bool => (bits != 0).to_string(),
        Kind::Float | Kind::Double => {
            let text = match kind {
                Kind::Float => f32::from_bits(low_bits(bits)).to_string(),
                _ => f64::from_bits(bits).to_string(),
            };
            // protoc reads digits alone as an integer, which has only 64 bits and no negative zero.
            match (text.as_str(), kind.float(bits).abs()) {
                ("NaN", _) => "nan".to_owned(),
                ("-0", _) | (_, 9e18..=f64::MAX) => text + ".0",
                _ => text,
            }
        }
        Kind::Enum(index) => match types.enums[index].names.get(&int32(bits)) {
            Some(name) => name.clone(),
            None => int32(bits).to_string(),
        },
        _ => kind.integer(bits).to_string(),
    })
}

/// Returns the normalized form of a field's default, or `None` if it does not fit the type.
pub(super) fn normalize_default(types: &Types, kind: Kind, value: &Value) -> Option<Value> {
    match (kind, value) {
        (Kind::Enum(index), Value::Word(name)) => {
            let exists = types.enums[index].numbers.contains_key(name);
            exists.then(|| value.clone())
        }
        // Confluent's printer omits the quotes.
        (Kind::Bytes, Value::Word(word)) => Some(Value::Text(word.clone().into_bytes())),
        (Kind::String, Value::Text(bytes)) => str::from_utf8(bytes).ok().map(|_| value.clone()),
        _ => encode_literal(types, kind, value).map(|it| decode_literal(types, kind, it)),
    }
}
