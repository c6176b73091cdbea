//! The patterns of LIKE.

/// The parts between the `%` signs. `None` stands for `_`.
#[derive(Debug)]
pub(super) struct Pattern(Vec<Vec<Option<char>>>);

/// Returns what follows `part` at the start of `text`.
fn strip<'a>(text: &'a str, part: &[Option<char>], steps: &mut usize) -> Option<&'a str> {
    let mut letters = text.chars();
    for expected in part {
        *steps += 1;
        letters
            .next()
            .filter(|it| expected.is_none_or(|expected| expected == *it))?;
    }
    Some(letters.as_str())
}

impl Pattern {
    pub(super) fn parse(pattern: &str, escape: Option<&str>) -> Result<Self, String> {
        if escape.is_some_and(|it| it.chars().count() != 1) {
            return Err("ESCAPE needs exactly one character".to_owned());
        }
        let (mut parts, mut part, mut letters) = (Vec::new(), Vec::new(), pattern.chars());
        while let Some(letter) = letters.next() {
            match letter {
                _ if escape.is_some_and(|it| it.starts_with(letter)) => {
                    part.push(Some(
                        letters
                            .next()
                            .ok_or("a pattern ends with its escape character")?,
                    ));
                }
                '%' => parts.push(std::mem::take(&mut part)),
                '_' => part.push(None),
                _ => part.push(Some(letter)),
            }
        }
        parts.push(part);
        Ok(Self(parts))
    }

    /// Adds its work to `steps`, and gives up once they exceed `steps_max`.
    pub(super) fn matches(&self, text: &str, steps: &mut usize, steps_max: usize) -> bool {
        let mut search = || {
            let mut rest = strip(text, &self.0[0], steps)?;
            let Some((last, middle)) = self.0[1..].split_last() else {
                return rest.is_empty().then_some(());
            };
            // The earliest match of a part leaves the most text to the others.
            for part in middle {
                rest = loop {
                    *steps += 1;
                    if let Some(after) = strip(rest, part, steps) {
                        break after;
                    }
                    rest = strip(rest, &[None], steps).filter(|_| *steps <= steps_max)?;
                };
            }
            let start = match last.len().checked_sub(1) {
                Some(back) => rest.char_indices().nth_back(back)?.0,
                None => rest.len(),
            };
            strip(&rest[start..], last, steps).map(drop)
        };
        search().is_some()
    }
}
