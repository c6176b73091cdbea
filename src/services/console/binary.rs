//! Renders binary data as a hex dump, and reads it as the numbers that it may encode.

use std::fmt::Write;
use std::ops::Range;

use maud::{Markup, html};

use crate::show::time;

/// The 64-bit integers that are also shown as a time: milliseconds from 2001 to 2100.
const PLAUSIBLE_TIMES: Range<i64> = 1_000_000_000_000..4_102_444_800_000;
/// Outside this range of magnitudes, a float is most likely an integer or text.
const PLAUSIBLE_FLOATS: Range<f64> = 1e-9..1e15;

/// Formats bytes as pairs of hex digits, separated by spaces.
pub(super) fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        let gap = if text.is_empty() { "" } else { " " };
        let _ = write!(text, "{gap}{byte:02x}");
    }
    text
}

/// Parses bytes in the format produced by [`hex`].
pub(super) fn from_hex(text: &str) -> Result<Vec<u8>, String> {
    let digit = |it: char| {
        it.to_digit(16)
            .and_then(|it| u8::try_from(it).ok())
            .ok_or(format!("{it:?} is not a hex digit"))
    };
    let digits: Vec<u8> = text
        .chars()
        .filter(|it| !it.is_whitespace())
        .map(digit)
        .collect::<Result<_, _>>()?;
    match digits.as_chunks() {
        (pairs, []) => Ok(pairs.iter().map(|[high, low]| high << 4 | low).collect()),
        _ => Err("expected two hex digits per byte".to_owned()),
    }
}

/// Renders columns of offsets, hex and ASCII. The style sheet wraps them at 16 bytes or, where
/// space is short, at 8, and shows the offsets that apply.
pub(super) fn dump(bytes: &[u8]) -> Markup {
    let offsets = |step| {
        let all = (0..bytes.len()).step_by(step);
        all.map(|at| format!("{at:04x}\n")).collect::<String>()
    };
    let ascii = |byte: &u8| match byte {
        b' '..=b'~' => char::from(*byte),
        _ => '.',
    };
    html! {
        div.dump {
            div.by-16 aria-hidden="true" { (offsets(16)) }
            div.by-8 aria-hidden="true" { (offsets(8)) }
            div.hex data-copied { (hex(bytes)) }
            div.ascii { (bytes.iter().map(ascii).collect::<String>()) }
        }
    }
}

/// Returns the types that have this length, each with the value that the bytes would be. The first
/// is what Kafka's own serializers write.
pub(super) fn readings(bytes: &[u8]) -> Vec<(String, String)> {
    if bytes.len() == 16 {
        let groups = [0..4, 4..6, 6..8, 8..10, 10..16].map(|it| hex(&bytes[it]).replace(' ', ""));
        return vec![("UUID".to_owned(), groups.join("-"))];
    }
    if !matches!(bytes.len(), 1 | 2 | 4 | 8) {
        return Vec::new();
    }

    let bits = 8 * bytes.len();
    let append = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    let signed = |number: u64| (number << (64 - bits)).cast_signed() >> (64 - bits);
    let (big, little) = (
        bytes.iter().fold(0, append),
        bytes.iter().rev().fold(0, append),
    );

    let mut all = vec![(format!("int{bits}"), signed(big).to_string())];
    if signed(big) < 0 {
        all.push((format!("uint{bits}"), big.to_string()));
    }
    if little != big {
        let name = format!("int{bits}, little-endian");
        all.push((name, signed(little).to_string()));
    }
    if PLAUSIBLE_TIMES.contains(&signed(big)) {
        all.push(("time (UTC)".to_owned(), time(signed(big))));
    }

    let single = bytes.try_into().ok().map(f32::from_be_bytes);
    let double = bytes.try_into().ok().map(f64::from_be_bytes);
    let float = single
        .map(|it| (f64::from(it), it.to_string()))
        .or(double.map(|it| (it, it.to_string())));
    if let Some((_, text)) = float.filter(|it| PLAUSIBLE_FLOATS.contains(&it.0.abs())) {
        all.push((format!("float{bits}"), text));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_round_trips_and_the_text_column_is_escaped_ascii() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(from_hex(&hex(&all)), Ok(all));
        assert!(from_hex("abc").is_err() && from_hex("0x").is_err());
        assert!(dump(b"\0<b> \xff").0.contains(">.&lt;b&gt; .</div>"));
    }

    #[test]
    fn bytes_are_read_as_the_types_of_their_length() {
        let read = |bytes: &[u8]| {
            let all = readings(bytes).into_iter();
            all.map(|(name, value)| format!("{name}={value};"))
                .collect::<String>()
        };
        assert_eq!(read(&[0xff]), "int8=-1;uint8=255;");
        assert_eq!(read(&[0, 0, 1, 0]), "int32=256;int32, little-endian=65536;");
        assert_eq!(read(&[0, 0, 1]), "");
        assert!(read(&i64::MIN.to_be_bytes()).starts_with("int64=-9223372036854775808;"));
        assert!(read(&1_700_000_000_050_i64.to_be_bytes()).ends_with("=2023-11-14 22:13:20.050;"));
        assert!(read(&21.1_f32.to_be_bytes()).ends_with("float32=21.1;"));
        assert_eq!(
            read(&[0xab; 16]),
            "UUID=abababab-abab-abab-abab-abababababab;"
        );
    }
}
