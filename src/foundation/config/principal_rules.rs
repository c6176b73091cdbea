//! Implements Kafka's `ssl.principal.mapping.rules`, which map a certificate subject to a user
//! name.

use std::sync::LazyLock;

use regex::Regex;

use crate::java_regex;

/// Matches one rule and its trailing comma. A backslash escapes the next character.
static RULE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"^\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,|$)";
    Regex::new(pattern).expect("the pattern is valid")
});

/// An ordered list of principal mapping rules. The first rule that matches a subject is applied.
#[derive(Clone, Debug)]
pub struct PrincipalRules {
    text: String,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Uses the full subject as the user name.
    Default,
    Replace {
        pattern: fancy_regex::Regex,
        with: String,
        case: fn(&str) -> String,
    },
}

impl Default for PrincipalRules {
    fn default() -> Self {
        Self {
            text: "DEFAULT".to_owned(),
            rules: vec![Rule::Default],
        }
    }
}

impl PartialEq for PrincipalRules {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for PrincipalRules {}

impl PrincipalRules {
    /// Parses a comma-separated list of rules, such as `RULE:^CN=([^,]+).*$/$1/L,DEFAULT`.
    ///
    /// # Errors
    /// Fails on the first invalid rule and names it. Kafka silently skips invalid rules instead.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut rest, mut rules) = (text, Vec::new());
        while !rest.trim().is_empty() {
            let wrong = || {
                format!(
                    "must be DEFAULT or RULE:pattern/replacement/, separated by commas, not `{}`",
                    rest.trim()
                )
            };
            let found = RULE.captures(rest).ok_or_else(wrong)?;
            rules.push(match found.get(1).map(|pattern| pattern.as_str()) {
                None => Rule::Default,
                Some(pattern) => Rule::Replace {
                    pattern: compile(pattern).map_err(|why| {
                        format!("`{pattern}` is not a valid regular expression: {why}")
                    })?,
                    with: found[2].to_owned(),
                    case: match &found[3] {
                        "L" => str::to_lowercase,
                        "U" => str::to_uppercase,
                        _ => str::to_owned,
                    },
                },
            });
            if let Some(Rule::Replace { pattern, with, .. }) = rules.last() {
                check_names(with, pattern)?;
            }
            rest = &rest[found[0].len()..];
        }
        Ok(Self {
            text: text.to_owned(),
            rules,
        })
    }

    /// Returns the user name for a certificate subject, or `None` if no rule matches.
    #[must_use]
    pub fn name_of(&self, subject: &str) -> Option<String> {
        for rule in &self.rules {
            let Rule::Replace {
                pattern,
                with,
                case,
            } = rule
            else {
                return Some(subject.to_owned());
            };
            // If matching exceeds the backtracking limit, return `None` instead of falling through
            // to a later rule.
            if let Some(groups) = pattern.captures(subject).ok()? {
                return Some(case(&expand(with, &groups)?));
            }
        }
        None
    }
}

/// Compiles a pattern that must match the whole subject.
pub(super) fn compile(java: &str) -> Result<fancy_regex::Regex, String> {
    // Validate the bare pattern first, because an unbalanced pattern such as `a)(b` would become
    // valid inside the wrapping group.
    let bare = compile_unanchored(java)?;
    build(&format!("^(?:{})$", bare.as_str()))
}

pub(super) fn compile_unanchored(java: &str) -> Result<fancy_regex::Regex, String> {
    build(&java_regex::translate(java)?)
}

fn build(pattern: &str) -> Result<fancy_regex::Regex, String> {
    fancy_regex::Regex::new(pattern).map_err(|error| match error.to_string() {
        text if text.contains("lookbehinds") => {
            "a lookbehind of variable length is not supported".to_owned()
        }
        text => text,
    })
}

/// Splits the text after a `$` into a capture group name and the rest. Accepts `{name}` and, unlike
/// Java, a bare name.
fn group_name(text: &str) -> Option<(&str, &str)> {
    if let Some(braced) = text.strip_prefix('{') {
        return braced.split_once('}');
    }
    let end = text
        .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .unwrap_or(text.len());
    (end > 0 && !text.starts_with(|c: char| c.is_ascii_digit())).then(|| text.split_at(end))
}

/// Checks that every named group in the replacement exists in the pattern. A reference to a missing
/// group would map all subjects to the same name.
pub(super) fn check_names(replacement: &str, pattern: &fancy_regex::Regex) -> Result<(), String> {
    let mut rest = replacement.chars();
    while let Some(next) = rest.next() {
        match (next, group_name(rest.as_str())) {
            ('\\', _) => drop(rest.next()),
            ('$', Some((name, _)))
                if name.parse::<usize>().is_err()
                    && !pattern.capture_names().any(|it| it == Some(name)) =>
            {
                return Err(format!(
                    "`{replacement}` refers to the group `{name}`, which the pattern does not have"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Expands a replacement string using Java's rules. As in Kafka, `$n` is literal text if there is
/// no group `n`.
pub(super) fn expand(replacement: &str, groups: &fancy_regex::Captures<'_, str>) -> Option<String> {
    let (mut name, mut rest) = (String::new(), replacement.chars());
    while let Some(next) = rest.next() {
        let after = rest.as_str();
        let is_group = |digits: &usize| {
            after[..*digits]
                .parse()
                .is_ok_and(|group: usize| group < groups.len())
        };
        let digits = (1..=after.bytes().take_while(u8::is_ascii_digit).count())
            .take_while(is_group)
            .last();
        let named = group_name(after);
        let (group, behind) = match (next, digits, named) {
            ('$', Some(digits), _) => (groups.get(after[..digits].parse().ok()?), &after[digits..]),
            ('$', _, Some((group, behind))) => (
                group
                    .parse()
                    .map_or_else(|_| groups.name(group), |number| groups.get(number)),
                behind,
            ),
            _ => {
                name.push(if next == '\\' { rest.next()? } else { next });
                continue;
            }
        };
        name.push_str(group.map_or("", |group| group.as_str()));
        rest = behind.chars();
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_determines_the_principal() {
        let rules = r"RULE:^CN=(.*?),OU=Services$/$1_service/U, RULE:CN=([^,]+),O=(.*)/$1\/$2/L";
        let name = |rules: &str, subject| PrincipalRules::parse(rules).unwrap().name_of(subject);
        assert_eq!(name(rules, "CN=pay,OU=Services").unwrap(), "PAY_SERVICE");
        assert_eq!(name(rules, "CN=Ann,O=Shop").unwrap(), "ann/shop");
        assert_eq!(name(rules, "OU=x,CN=Ann,O=Shop"), None);
        assert_eq!(
            name(&format!("{rules},DEFAULT"), "O=Shop").unwrap(),
            "O=Shop"
        );
        assert_eq!(
            name(r"RULE:CN=(?!admin)(?<user>[\w-.]+)/${user}$10$2/", "CN=x-1").unwrap(),
            "x-1x-10$2"
        );
        assert_eq!(
            name("RULE:CN=(?P<user>.*)/$user-${user}/", "CN=a").unwrap(),
            "a-a"
        );
        for wrong in [
            "RULE:(a)/${b}/",
            "RULE:(a)/$b/",
            "CN=(.*)",
            "RULE:a/b",
            "RULE:(/b/",
            "RULE:a)(b/c/",
            "DEFAULT DEFAULT",
            "RULE:a/b/X",
        ] {
            assert!(PrincipalRules::parse(wrong).is_err(), "{wrong}");
        }
    }
}
