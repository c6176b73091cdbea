//! Compares two recordings, and explains their differences with the listed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::beside_kafka::differences::Difference;
use crate::beside_kafka::recording::{Fields, Recording, Step, api_name};

/// The placeholder for a field that is missing from a response.
const ABSENT: &str = "absent";

/// The result of the comparison.
#[derive(Default)]
pub struct Findings {
    listed: &'static [Difference],
    /// Differences that no entry explains.
    unexplained: Vec<String>,
    /// The entries that matched at least one difference.
    used: BTreeSet<Difference>,
    cases: BTreeSet<String>,
    answers: usize,
    equal: usize,
    fields: usize,
    by_reason: BTreeMap<&'static str, usize>,
}

impl Findings {
    /// Begins a comparison in which these differences are intended.
    pub fn new(listed: &'static [Difference]) -> Self {
        Self {
            listed,
            ..Self::default()
        }
    }

    /// Asserts that every difference is listed and, if all cases have run, that every listed one
    /// was found.
    pub fn assert_explained(&self, has_run_all: bool) {
        println!("{self}");
        let told = self.unexplained.join("\n");
        let unused: Vec<_> = self
            .listed
            .iter()
            .filter(|listed| has_run_all && !self.used.contains(*listed))
            .collect();
        assert!(
            self.unexplained.is_empty() && unused.is_empty(),
            "{} differences without a reason:\n{told}\nlisted, but not found: {unused:#?}",
            self.unexplained.len()
        );
    }

    /// Compares the responses for one group of cases.
    pub fn compare(&mut self, group: &str, kafka: &Recording, ottla: &Recording) {
        let heads = |recording: &Recording| -> Vec<(String, i16, Vec<i16>)> {
            let head = |step: &Step| {
                (
                    step.name.clone(),
                    step.api,
                    step.answers.keys().copied().collect(),
                )
            };
            recording.steps.iter().map(head).collect()
        };
        assert_eq!(
            heads(kafka),
            heads(ottla),
            "the cases of {group} have changed: record Kafka's answers again"
        );
        for (kafka, ottla) in kafka.steps.iter().zip(&ottla.steps) {
            self.cases.insert(format!(
                "{group}/{}",
                kafka.name.split(": ").next().unwrap_or_default()
            ));
            let mut unexplained: BTreeMap<(String, String, String), Vec<i16>> = BTreeMap::new();
            for (version, answer) in &kafka.answers {
                let differences = self.answer(group, &kafka.name, answer, &ottla.answers[version]);
                for difference in differences {
                    unexplained.entry(difference).or_default().push(*version);
                }
            }
            for ((path, kafka_said, ottla_said), versions) in unexplained {
                let (name, api) = (&kafka.name, api_name(kafka.api));
                self.unexplained.push(format!(
                    "{group}/{name} | {path}\n    {api} {versions:?}\n    Kafka: \
                         {kafka_said}\n    Ottla: {ottla_said}"
                ));
            }
        }
    }

    /// Compares two responses and returns the unexplained differences.
    fn answer(
        &mut self,
        group: &str,
        step: &str,
        kafka: &Fields,
        ottla: &Fields,
    ) -> Vec<(String, String, String)> {
        let mut unexplained = Vec::new();
        let mut is_equal = true;
        let paths: BTreeSet<&String> = kafka.keys().chain(ottla.keys()).collect();
        for path in paths {
            self.fields += 1;
            let said = |fields: &Fields| {
                fields
                    .get(path)
                    .cloned()
                    .unwrap_or_else(|| ABSENT.to_owned())
            };
            let (kafka, ottla) = (said(kafka), said(ottla));
            if kafka == ottla {
                continue;
            }
            is_equal = false;
            let place = format!("{group}/{step} | {path}");
            let explains = |listed: &&Difference| {
                matches(listed.place, &place)
                    && matches(listed.kafka, &kafka)
                    && matches(listed.ottla, &ottla)
            };
            match self.listed.iter().find(explains) {
                Some(listed) => {
                    *self.by_reason.entry(listed.reason).or_default() += 1;
                    self.used.insert(*listed);
                }
                None => unexplained.push((path.clone(), kafka, ottla)),
            }
        }
        self.answers += 1;
        self.equal += usize::from(is_equal);
        unexplained
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cases, answers, equal, fields) =
            (self.cases.len(), self.answers, self.equal, self.fields);
        writeln!(
            f,
            "{cases} cases, {answers} answers, {equal} of them equal in all of {fields} fields; \
             else:"
        )?;
        self.by_reason
            .iter()
            .try_for_each(|(reason, fields)| writeln!(f, "{fields:>7} fields: {reason}"))
    }
}

/// The reasons that the document has rows for: table rows that begin with a name in backticks.
pub fn documented(text: &str) -> BTreeSet<&str> {
    let name = |line: &'_ str| -> Option<usize> { line.strip_prefix("| `")?.find("` |") };
    text.lines()
        .filter_map(|line| Some(&line[3..3 + name(line)?]))
        .collect()
}

/// Whether the pattern, in which `*` is any text, fits the whole text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((first, mut rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let Some(mut text) = text.strip_prefix(first) else {
        return false;
    };
    while let Some((part, more)) = rest.split_once('*') {
        let Some(at) = text.find(part) else {
            return false;
        };
        (text, rest) = (&text[at + part.len()..], more);
    }
    text.len() >= rest.len() && text.ends_with(rest)
}

#[test]
fn wildcard_patterns_must_match_the_whole_text() {
    for (pattern, text) in [
        ("a", "a"),
        ("*", ""),
        ("a*", "a"),
        ("a*c", "abc"),
        ("*b*", "abc"),
        ("a*b*c", "axbbxc"),
    ] {
        assert!(matches(pattern, text), "{pattern} {text}");
    }
    for (pattern, text) in [("a", "ab"), ("a*c", "abd"), ("ab*b", "ab"), ("*x*", "abc")] {
        assert!(!matches(pattern, text), "{pattern} {text}");
    }
}

#[test]
fn documented_reasons_are_parsed_from_markdown_table_rows() {
    let text = "| reason | what |\n|---|---|\n| `a-b` | words `c` |\n- `d` | no row |";
    assert_eq!(documented(text), BTreeSet::from(["a-b"]));
}
