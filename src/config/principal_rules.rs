//! Kafka's `ssl.principal.mapping.rules`: from the subject of a certificate to a user's name.

use regex::Regex;

/// One rule with the comma behind it. A backslash takes the next character along.
const RULE: &str = r"^\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,|$)";

/// Rules, of which the first that fits a subject counts.
#[derive(Clone, Debug)]
pub struct PrincipalRules {
    text: String,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    /// The whole subject is the name.
    Default,
    Replace {
        pattern: Regex,
        with: String,
        case: fn(&str) -> String,
    },
}

impl Default for PrincipalRules {
    fn default() -> Self {
        Self { text: "DEFAULT".to_owned(), rules: vec![Rule::Default] }
    }
}

impl PartialEq for PrincipalRules {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for PrincipalRules {}

impl PrincipalRules {
    /// Reads rules like `RULE:^CN=([^,]+).*$/$1/L,DEFAULT`.
    ///
    /// # Errors
    /// Which rule is wrong. Kafka passes over those.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (form, mut rest, mut rules) = (Regex::new(RULE).expect("it is valid"), text, Vec::new());
        while !rest.trim().is_empty() {
            let wrong = || format!("must be DEFAULT or RULE:pattern/replacement/, with commas, not `{}`", rest.trim());
            let found = form.captures(rest).ok_or_else(wrong)?;
            rules.push(match found.get(1).map(|pattern| pattern.as_str()) {
                None => Rule::Default,
                Some(pattern) => Rule::Replace {
                    // First without the added group: `a)(b` would be valid inside it.
                    pattern: Regex::new(pattern)
                        .and_then(|_| Regex::new(&format!("^(?:{pattern})$")))
                        .map_err(|error| format!("`{pattern}` is no regular expression: {error}"))?,
                    with: replacement(&found[2]),
                    case: match &found[3] {
                        "L" => str::to_lowercase,
                        "U" => str::to_uppercase,
                        _ => str::to_owned,
                    },
                },
            });
            rest = &rest[found[0].len()..];
        }
        Ok(Self { text: text.to_owned(), rules })
    }

    /// The user's name for a subject; `None` if no rule fits.
    #[must_use]
    pub fn name_of(&self, subject: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { pattern, with, case } => {
                let mut name = String::new();
                pattern.captures(subject)?.expand(with, &mut name);
                Some(case(&name))
            }
        })
    }
}

/// Turns Java's replacement into that of `regex`, for which `$1x` would be a group called `1x`.
fn replacement(java: &str) -> String {
    let part = Regex::new(r"\\(.)|\$([0-9]+)").expect("it is valid");
    let ours = |found: &regex::Captures<'_>| match found.get(1) {
        Some(escaped) => escaped.as_str().replace('$', "$$"),
        None => format!("${{{}}}", &found[2]),
    };
    part.replace_all(java, ours).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_fits_the_whole_subject_gives_the_name() {
        let rules = r"RULE:^CN=(.*?),OU=Services$/$1_service/U, RULE:CN=([^,]+),O=(.*)/$1\/$2/L";
        let name = |rules: &str, subject| PrincipalRules::parse(rules).unwrap().name_of(subject);
        assert_eq!(name(rules, "CN=pay,OU=Services").unwrap(), "PAY_SERVICE");
        assert_eq!(name(rules, "CN=Ann,O=Shop").unwrap(), "ann/shop");
        assert_eq!(name(rules, "OU=x,CN=Ann,O=Shop"), None);
        assert_eq!(name(&format!("{rules},DEFAULT"), "O=Shop").unwrap(), "O=Shop");
        for wrong in ["CN=(.*)", "RULE:a/b", "RULE:(/b/", "RULE:a)(b/c/", "DEFAULT DEFAULT", "RULE:a/b/X"] {
            assert!(PrincipalRules::parse(wrong).is_err(), "{wrong}");
        }
    }
}
