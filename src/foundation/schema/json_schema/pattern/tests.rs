use proptest::prelude::*;

use super::*;

/// Returns the verdict, on which tables, automata and backtracking must agree.
fn matches(source: &str, text: &str) -> bool {
    let verdict = |it: &Pattern| it.matches(text, &mut Meter::for_record(text.len()));
    let mut pattern = Pattern::new(source, usize::MAX);
    let expected = verdict(&pattern);
    if let (Ok(expression), Some(_)) = (&pattern.expression, pattern.states) {
        let automata = expression.lookarounds.iter().map(Nfa::new);
        pattern.automata = Vec::from_iter(automata.map(Automaton::Nfa)).into();
        assert_eq!(verdict(&pattern), expected, "{source}");
        pattern.states = None;
        let backtracked = verdict(&pattern);
        assert!(
            backtracked == expected || backtracked == Err(Halt::Exhausted),
            "{source}"
        );
    }
    expected.expect(source)
}

#[test]
fn patterns_match_as_in_javascript() {
    for (source, matching, other) in [
        (r"^[\p{L} .'-]{1,8}x?$", "Zoë", "Zo3"),
        (r"^\S{1,40}@[^@]{1,40}\.\w+$", "a@b.c", "a@b.é"),
        (r"^(.|\n){1,2000}$", &*"Thank you all. ".repeat(100), ""),
        (r"^.{2,3}$", "ééé", "abcd"),
        (r"^.{2,2147483647}b?$", &*"a".repeat(50_000), "😀"),
        (r"^(?=.*\d)(?!\s).{4,}$", "ab12", " b12"),
        (r"^P(?!$)(\d+Y)?(\d+D)?$", "P3D", "P"),
        (r"^((?!ab).)*$", "ba", "bab"),
        (r"(?<=^a+b)c(?<!d.)", "aabc", "bac"),
        (r"^(?<q>['*]).*\k<q>$", "'a'", "'a*"),
        (r"^(?:(a)|b)*\1$", "ab", "ba"),
        (r"(?<=\1(ab))c", "ababc", "baabc"),
        (r"^(?=(a+))\1b|^(?=(c+))\2c", "aab", "cc"),
        (r"^[\w-.]+$", "a-b.c", "a,b"),
        (r"^{a}]x{,2}\e\8\101\c$", r"{a}]x{,2}e8A\c", ""),
        (r"^\<[\b]\cJ\0\x41\u{42}$", "<\u{8}\n\0AB", ""),
        (r"^[^]$|[]", "\n", "ab"),
        (r"^[\uD83D\uDE00-\uD83D\uDE4F][^\uD800-\uDFFF]", "😀a", "aa"),
        (r"(?m:^b$)(?s:.)(?i:c)", "a\nb\nC", "ab\nC"),
        // Registered schemas rely on these differences from JavaScript.
        (r"(?i)\A\pL\x{41}[^]]{1, 2}+\z", "éabc", "éa]"),
        (r"^[^]\\][^]\[][]\]][^]\]$", "ab]c]", "a[]c]"),
        (r"ë\b", "Zoë", "Noël"),
    ] {
        assert!(
            matches(source, matching) && !matches(source, other),
            "{source}"
        );
    }
    for source in [
        "(a",
        "a)",
        "[b-a]",
        "[a",
        "*",
        "a{2,1}",
        "(?x)",
        "\\",
        r"(?<a>)\k<b>",
    ] {
        assert!(
            Pattern::new(source, usize::MAX).defect().is_some(),
            "{source}"
        );
    }
}

#[test]
fn long_texts_are_decided_or_refused_early() {
    let text = "a".repeat(1 << 18);
    for (source, verdict) in [
        (r"\p{L}{1,3000}!", Ok(false)),
        (r"a\p{L}{1,3000}!", Err(Halt::Exhausted)),
    ] {
        let mut meter = Meter::for_record(text.len());
        let before = meter.0;
        let pattern = Pattern::new(source, usize::MAX);
        assert_eq!(pattern.matches(&text, &mut meter), verdict, "{source}");
        assert!(before - meter.0 < 300_000, "{source}");
    }
}

fn regular_expression() -> impl Strategy<Value = String> {
    r"[abé.^$]|\[\^a\]|\\[bBs]|".prop_recursive(3, 12, 3, |inner| {
        let parts = (
            inner.clone(),
            r"\|?",
            inner,
            r"([*+?]\??|\{2,?\}|\{[01],2\})?",
        );
        parts.prop_map(|it| format!("({}{}{}){}", it.0, it.1, it.2, it.3))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn verdicts_agree_with_the_regex_crate(body in regular_expression(), text in "[abé ]{0,4}") {
        for source in [format!("^{body}$"), format!("{body}b")] {
            let expected = regex::Regex::new(&source).unwrap().is_match(&text);
            prop_assert_eq!(matches(&source, &text), expected, "{}", source);
        }
    }

    #[test]
    fn any_text_is_handled(source in r"(\(\?<?[=!]|[\\\[\](){}?*|^<>:,19ckpuxé-]){0,12}") {
        let pattern = Pattern::new(&source, usize::MAX);
        let _ = pattern.matches("é1x", &mut Meter(10_000));
        prop_assert!(!pattern.excludes(&pattern));
    }
}
