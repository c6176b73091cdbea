//! Subject and context names. A subject outside the default context is written `:.context:name`.

/// The name of the default context.
pub const DEFAULT_CONTEXT: &str = ".";

/// Splits a subject into its context and its name within the context.
#[must_use]
pub fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|it| it.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

/// Returns the context of a subject.
#[must_use]
pub fn context_of(subject: &str) -> &str {
    split(subject).0
}

/// Returns the stored form of a subject. It is placed in `context` unless it names its own.
#[must_use]
pub fn qualify(context: &str, subject: &str) -> String {
    let (context, name) = match subject.starts_with(":.") {
        true => split(subject),
        false => (context, subject),
    };
    match context {
        DEFAULT_CONTEXT => name.to_owned(),
        _ => format!(":{context}:{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_keeps_its_own_context() {
        assert_eq!(qualify(".", "a:b"), "a:b");
        assert_eq!(qualify(".eu", "a"), ":.eu:a");
        assert_eq!(qualify(".eu", ":.us:a:b"), ":.us:a:b");
        assert_eq!(qualify(".eu", ":.:a"), "a");
        assert_eq!(qualify(".", ":.eu"), ":.eu:");
        assert_eq!(split(":.us:a:b"), (".us", "a:b"));
    }
}
