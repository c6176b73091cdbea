//! The `[kerberos]` section, and Kafka's `sasl.kerberos.principal.to.local.rules`.

use std::path::PathBuf;
use std::sync::LazyLock;

use regex::Regex;

use crate::principal_rules::{check_names, compile, compile_unanchored, expand};
use crate::value::RawValue;

/// Matches one rule and its separator: `RULE:[count:format] (filter) s/pattern/replacement/g /L`,
/// without the spaces.
static RULE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"^(?:DEFAULT|RULE:\[([12]):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g?))?/?([LU]?))(?:\s*,\s*|\s+|$)";
    Regex::new(pattern).expect("the pattern is valid")
});

/// The `[kerberos]` section: authentication with SASL/GSSAPI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kerberos {
    /// The keytab with this broker's keys. If it is not set, GSSAPI is not offered.
    pub keytab: Option<PathBuf>,
    /// The first component of the broker's principal. Kafka's `sasl.kerberos.service.name`.
    pub service_name: String,
    /// The rules that map a client's principal to a user name.
    pub principal_rules: KerberosRules,
    /// The allowed clock skew between this broker, the clients and the KDC, in seconds.
    pub clock_skew_seconds: u32,
}

impl Default for Kerberos {
    fn default() -> Self {
        Self {
            keytab: None,
            service_name: "kafka".to_owned(),
            principal_rules: KerberosRules::parse("DEFAULT").expect("the rule is valid"),
            clock_skew_seconds: 300,
        }
    }
}

/// An ordered list of rules. The first one that matches a principal is applied.
#[derive(Clone, Debug)]
pub struct KerberosRules {
    text: String,
    /// `None` is the rule `DEFAULT`.
    rules: Vec<Option<Rule>>,
}

#[derive(Clone, Debug)]
struct Rule {
    components: usize,
    format: String,
    filter: Option<fancy_regex::Regex>,
    /// The pattern, its replacement, and how many matches are replaced.
    substitution: Option<(fancy_regex::Regex, String, usize)>,
    case: fn(&str) -> String,
}

impl PartialEq for KerberosRules {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for KerberosRules {}

impl KerberosRules {
    /// Parses rules that are separated by commas or white space.
    ///
    /// # Errors
    /// Fails on the first invalid rule and names it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut rest, mut rules) = (text.trim(), Vec::new());
        while !rest.is_empty() || rules.is_empty() {
            let found = RULE.captures(rest).ok_or_else(|| {
                format!("must be DEFAULT or like RULE:[1:$1@$0](.*@REALM)s/@.*//, not `{rest}`")
            })?;
            let rule = found.get(1).map(|_| Rule::new(&found)).transpose();
            rules.push(rule.map_err(|why| format!("`{}` is invalid: {why}", found[0].trim()))?);
            rest = &rest[found[0].len()..];
        }
        Ok(Self {
            text: text.to_owned(),
            rules,
        })
    }

    pub(super) fn read(value: &RawValue<'_>) -> Result<Self, String> {
        let rules = value
            .texts("a list of rules, like [\"DEFAULT\"]")?
            .into_iter();
        Self::parse(
            &rules
                .map(crate::lenient::unquoted)
                .collect::<Vec<_>>()
                .join(","),
        )
    }

    /// Returns the user name of the principal `components@realm`, or `None` if no rule gives it a
    /// name without `/` and `@`, apart from a tenant that the rule spells out. `DEFAULT` matches the principals of `local_realm`.
    #[must_use]
    pub fn name_of(&self, components: &[String], realm: &str, local_realm: &str) -> Option<String> {
        let is_simple = |name: &str| !name.is_empty() && !name.contains(['/', '@']);
        // Otherwise `ann@A` of realm B would pass a rule for realm A.
        if !(1..=2).contains(&components.len())
            || !components.iter().all(|it| is_simple(it))
            || !is_simple(realm)
        {
            return None;
        }
        for rule in &self.rules {
            let name = match rule {
                None => (realm == local_realm).then(|| components[0].clone()),
                Some(rule) => rule.apply(components, realm)?,
            };
            if name.is_some() {
                return name.filter(|name| match (name.split_once('@'), rule) {
                    (Some((user, tenant)), Some(rule)) => is_simple(user) && rule.selects(tenant),
                    _ => is_simple(name),
                });
            }
        }
        None
    }
}

impl Rule {
    fn new(found: &regex::Captures<'_>) -> Result<Self, String> {
        let substitution = |pattern: regex::Match<'_>| {
            let pattern = compile_unanchored(pattern.as_str())?;
            check_names(&found[5], &pattern)?;
            let count = if found[6].is_empty() { 1 } else { usize::MAX };
            Ok::<_, String>((pattern, found[5].to_owned(), count))
        };
        let rule = Self {
            components: if &found[1] == "1" { 1 } else { 2 },
            format: found[2].to_owned(),
            filter: found.get(3).map(|it| compile(it.as_str())).transpose()?,
            substitution: found.get(4).map(substitution).transpose()?,
            case: match &found[7] {
                "L" => str::to_lowercase,
                "U" => str::to_uppercase,
                _ => str::to_owned,
            },
        };
        match rule.format(&vec![String::new(); rule.components], "") {
            Some(_) => Ok(rule),
            None => Err(format!(
                "its format can use only $0 to ${}",
                rule.components
            )),
        }
    }

    /// Returns whether the rule's own text ends in `@tenant`. A realm must not select a tenant by accident.
    fn selects(&self, tenant: &str) -> bool {
        let last = self.substitution.as_ref().map_or(&self.format, |it| &it.1);
        ottla_base::namespace::is_tenant_name(tenant) && last.ends_with(&format!("@{tenant}"))
    }

    /// Replaces `$0` with the realm, and `$1` and `$2` with the components.
    fn format(&self, components: &[String], realm: &str) -> Option<String> {
        let mut pieces = self.format.split('$');
        let mut text = pieces.next()?.to_owned();
        for piece in pieces {
            let rest = piece.trim_start_matches(|c: char| c.is_ascii_digit());
            text += match piece[..piece.len() - rest.len()].parse::<usize>().ok()? {
                0 => realm,
                number => components.get(number - 1)?,
            };
            text += rest;
        }
        Some(text)
    }

    /// Returns `Some(None)` if the rule does not match, and `None` if matching gave up.
    fn apply(&self, components: &[String], realm: &str) -> Option<Option<String>> {
        if components.len() != self.components {
            return Some(None);
        }
        let base = self.format(components, realm)?;
        if let Some(filter) = &self.filter
            && !filter.is_match(base.as_str()).ok()?
        {
            return Some(None);
        }
        let (mut name, mut copied) = (String::new(), 0);
        if let Some((pattern, replacement, count)) = &self.substitution {
            for groups in pattern.captures_iter(base.as_str()).take(*count) {
                let groups = groups.ok()?;
                let whole = groups.get(0)?;
                name += &base[copied..whole.start()];
                name += &expand(replacement, &groups)?;
                copied = whole.end();
            }
        }
        Some(Some((self.case)(&(name + &base[copied..]))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, principal: &str) -> Option<String> {
        let (name, realm) = principal.rsplit_once('@').unwrap();
        let components: Vec<_> = name.split('/').map(str::to_owned).collect();
        KerberosRules::parse(rules)
            .unwrap()
            .name_of(&components, realm, "LOCAL")
    }

    #[test]
    fn the_first_matching_rule_names_the_user() {
        let rules =
            r"RULE:[1:$1@$0](.*@AD\.CORP)s/@.*///L, RULE:[2:$1-$2](app-.*)s/\./_/g/U DEFAULT";
        assert_eq!(name(rules, "Ann@AD.CORP").unwrap(), "ann");
        assert_eq!(name(rules, "app/a.b.c@OTHER").unwrap(), "APP-A_B_C");
        assert_eq!(name(rules, "bob/host@LOCAL").unwrap(), "bob");
        assert_eq!(name("RULE:[1:$1]s/(.)(.*)/$2$1/", "abc@X").unwrap(), "bca");
    }

    #[test]
    fn a_foreign_or_ambiguous_principal_gets_no_name() {
        for principal in ["ann@OTHER", "a/b/c@LOCAL", "ann@LOCAL@LOCAL", "@LOCAL"] {
            assert_eq!(name("DEFAULT", principal), None, "{principal}");
        }
        assert_eq!(name("RULE:[1:$1@$0],DEFAULT", "ann@LOCAL"), None);
    }

    #[test]
    fn only_a_rule_that_names_a_tenant_selects_it() {
        for rules in [r"RULE:[1:$1@$0](.*@ACME)s/@.*/@acme/", "RULE:[1:$1@acme]"] {
            assert_eq!(name(rules, "ann@ACME").unwrap(), "ann@acme");
        }
        assert_eq!(name("RULE:[1:$1@$0]/L", "ann@ACME"), None);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for rules in [
            "",
            "RULE:[1:$2]",
            "RULE:[3:$1]",
            "RULE:[1:$1]([)",
            "RULE:a/b/",
            "DEFAULTS",
        ] {
            assert!(KerberosRules::parse(rules).is_err(), "{rules}");
        }
    }
}
