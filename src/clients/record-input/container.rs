//! Recognizes the files that users mistake for text.

/// How much of the input is examined for bytes that text does not have.
const SAMPLE_BYTES: usize = 1024;

/// The magic bytes of each format, their offset, and advice on converting the file.
const FORMATS: [(&[u8], usize, &str); 18] = [
    (
        b"PK\x03\x04",
        0,
        "a zip file, perhaps a workbook (.xlsx, .ods): unpack it, or save it as CSV",
    ),
    (b"\xd0\xcf\x11\xe0", 0, "a workbook (.xls): save it as CSV"),
    (b"\x1f\x8b", 0, "compressed: unpack it with gzip -d"),
    (b"\x28\xb5\x2f\xfd", 0, "compressed: unpack it with zstd -d"),
    (b"1AY&SY", 4, "compressed: unpack it with bzip2 -d"),
    (b"\xfd7zXZ\0", 0, "compressed: unpack it with xz -d"),
    (b"\x04\x22\x4d\x18", 0, "compressed: unpack it with lz4 -d"),
    (
        b"\xff\x06\0\0sNaPpY",
        0,
        "compressed with Snappy: unpack it",
    ),
    (b"7z\xbc\xaf", 0, "a compressed 7z archive: unpack it"),
    (b"\0ustar", 256, "a tar archive: unpack it with tar -xO"),
    (b"PAR1\x15", 0, "a Parquet file: export it as JSON or CSV"),
    (b"Obj\x01", 0, "an Avro container file: export it as JSON"),
    (
        b"SQLite format 3\0",
        0,
        "a SQLite database: export a table as JSON or CSV",
    ),
    (b"%PDF-1.", 0, "a PDF file, not text"),
    (b"\x89PNG", 0, "a PNG image, not text"),
    (b"\xff\xd8\xff", 0, "a JPEG image, not text"),
    (
        b"\xff\xfe\0\0",
        0,
        "UTF-32: convert it with iconv -f UTF-32 -t UTF-8",
    ),
    (
        b"\0\0\xfe\xff",
        0,
        "UTF-32: convert it with iconv -f UTF-32 -t UTF-8",
    ),
];

/// Says what input with this beginning is and how to convert it, if it is plainly not text.
#[must_use]
pub fn not_text(head: &[u8]) -> Option<String> {
    let has = |magic, offset| head.get(offset..).is_some_and(|it| it.starts_with(magic));
    let (.., what) = FORMATS
        .iter()
        .find(|(magic, offset, _)| has(*magic, *offset))?;
    Some(format!("this is {what}"))
}

/// Text in a legacy encoding is not UTF-8 either, but has no control characters.
fn is_binary(sample: &[u8]) -> bool {
    let is_control = |it: &u8| matches!(it, 1..=8 | 14..=26);
    let is_invalid = str::from_utf8(sample).is_err_and(|it| it.error_len().is_some());
    sample.contains(&0) || is_invalid && sample.iter().any(is_control)
}

/// Returns a warning for input that is split into lines although it is not text.
#[must_use]
pub fn lines_warning(head: &[u8]) -> Option<String> {
    let has_zeros = |at: usize| (0..4).all(|it| head.get(at + 2 * it) == Some(&0));
    let what = match not_text(head) {
        Some(what) => what,
        None if has_zeros(0) != has_zeros(1) => {
            "this looks like UTF-16: convert it with iconv -t UTF-8".to_owned()
        }
        None if is_binary(&head[..head.len().min(SAMPLE_BYTES)]) => {
            "this looks like a binary file".to_owned()
        }
        None => return None,
    };
    Some(format!(
        "the input is cut into records at each line feed, but {what}"
    ))
}
