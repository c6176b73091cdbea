//! Resolves URI references. The names of a schema's references need not be valid or absolute URIs,
//! so this follows RFC 3986 but accepts any text and a relative base.

/// Splits a reference into the address and the fragment.
pub(super) fn split_fragment(reference: &str) -> (&str, &str) {
    reference.split_once('#').unwrap_or((reference, ""))
}

/// Resolves an address against a base. Neither has a fragment.
pub(super) fn resolve(base: &str, address: &str) -> String {
    let (base, address) = (Parts::of(base), Parts::of(address));
    let (scheme, authority, path) = if !address.scheme.is_empty() {
        (address.scheme, address.authority, address.path.to_owned())
    } else if !address.authority.is_empty() {
        (base.scheme, address.authority, address.path.to_owned())
    } else if address.path.is_empty() {
        (base.scheme, base.authority, base.path.to_owned())
    } else if address.path.starts_with('/') {
        (base.scheme, base.authority, address.path.to_owned())
    } else {
        let directory = match base.path.rfind('/') {
            Some(end) => &base.path[..=end],
            None if base.authority.is_empty() => "",
            None => "/",
        };
        let path = format!("{directory}{}", address.path);
        (base.scheme, base.authority, path)
    };
    let path = without_dot_segments(&path);
    format!("{scheme}{authority}{path}{}", address.query)
}

/// Decodes the `%XX` escapes of a fragment.
pub(super) fn percent_decode(fragment: &str) -> String {
    let bytes = percent_encoding::percent_decode_str(fragment);
    bytes.decode_utf8_lossy().into_owned()
}

/// Returns the keys of a JSON Pointer.
pub(super) fn pointer_keys(pointer: &str) -> impl Iterator<Item = String> {
    let keys = pointer.split('/').skip(1);
    keys.map(|it| it.replace("~1", "/").replace("~0", "~"))
}

/// The components of an address, each with its delimiters.
struct Parts<'a> {
    scheme: &'a str,
    authority: &'a str,
    path: &'a str,
    query: &'a str,
}

impl<'a> Parts<'a> {
    fn of(address: &'a str) -> Self {
        let (rest, query) = address.split_at(address.find('?').unwrap_or(address.len()));
        let colon = rest.find(':').filter(|end| !rest[..*end].contains('/'));
        let (scheme, rest) = rest.split_at(colon.map_or(0, |end| end + 1));
        let (authority, path) = rest.split_at(match rest.strip_prefix("//") {
            Some(host) => 2 + host.find('/').unwrap_or(host.len()),
            None => 0,
        });
        Self {
            scheme,
            authority,
            path,
            query,
        }
    }
}

fn without_dot_segments(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match (segment, kept.as_slice()) {
            (".", _) | ("..", [""]) => {}
            ("..", [.., last]) if *last != ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    kept.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_resolve_against_absolute_and_relative_bases() {
        for (base, address, expected) in [
            ("http://a/b/c?q", "d", "http://a/b/d"),
            ("http://a/b/c", "../../../d", "http://a/d"),
            ("http://a/b/c", "/d?q", "http://a/d?q"),
            ("http://a/b/c", "//e/./f", "http://e/f"),
            ("http://a", "d", "http://a/d"),
            ("http://a/b", "urn:x:y", "urn:x:y"),
            ("dir/a.json", "./b c.json", "dir/b c.json"),
            ("", "../../a.json", "../../a.json"),
        ] {
            assert_eq!(resolve(base, address), expected);
        }
        assert_eq!(percent_decode("a%25%C3%A9%é%"), "a%é%é%");
    }
}
