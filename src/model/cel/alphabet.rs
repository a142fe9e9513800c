//! Shrinks the Unicode classes of a regular expression.
//!
//! The `regex` crate compiles each repetition of `\p{L}` to about 50 KiB, so `\p{L}{1,1000}` would take 50 MiB. But an expression
//! distinguishes only a few groups of characters. One character can represent each group, in the expression and in the text.

use regex_syntax::hir::{Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};
use std::collections::{BTreeMap, HashMap};

/// One bit for each of an expression's character sets.
type Membership = u128;

/// Each class of an expression may list the whole alphabet, so both sizes are limited.
const MAX_EXPRESSION_BYTES: usize = 4 << 10;
const MAX_RANGES: usize = 256;

const LAST_ASCII: char = '\x7F';
const FIRST_NON_ASCII: char = '\u{80}';

/// Maps each character to one that an expression treats alike. An ASCII character represents itself.
#[derive(Debug, Clone)]
pub(super) struct Alphabet {
    /// By the first character of each range.
    representatives: BTreeMap<char, char>,
}

impl Alphabet {
    /// The alphabet of an expression, and the expression restricted to it. `None` if it is invalid or too large.
    pub(super) fn reduce(expression: &str) -> Option<(Self, String)> {
        if expression.len() > MAX_EXPRESSION_BYTES {
            return None;
        }

        let tree = regex_syntax::parse(expression).ok()?;

        let mut sets = Vec::new();
        collect_sets(&tree, &mut sets)?;

        let alphabet = Self::from_sets(&sets);
        let characters = alphabet.characters();
        if characters.ranges().len() > MAX_RANGES {
            return None;
        }

        let restricted = restrict(&tree, &characters);
        Some((alphabet, restricted.to_string()))
    }

    fn from_sets(sets: &[ClassUnicode]) -> Self {
        // The sets that start or end at each character.
        let mut changes: BTreeMap<char, Membership> = BTreeMap::from([(FIRST_NON_ASCII, 0)]);
        for (index, set) in sets.iter().enumerate() {
            let bounds = set.iter().flat_map(|range| [Some(range.start()), (range.end()..=char::MAX).nth(1)]);
            for bound in bounds.flatten() {
                *changes.entry(bound).or_default() ^= 1 << index;
            }
        }

        let mut membership: Membership = 0;
        let mut first_of_group = HashMap::new();
        let mut representatives = BTreeMap::new();
        for (start, change) in changes {
            membership ^= change;
            if !start.is_ascii() {
                representatives.insert(start, *first_of_group.entry(membership).or_insert(start));
            }
        }

        Self { representatives }
    }

    fn characters(&self) -> ClassUnicode {
        let ascii = ClassUnicodeRange::new('\0', LAST_ASCII);
        ClassUnicode::new(self.representatives.values().copied().map(single).chain([ascii]))
    }

    /// Replaces each character with its representative.
    pub(super) fn transcribe(&self, text: &str) -> String {
        let represent = |character: char| {
            let range = self.representatives.range(..=character).next_back();
            range.map_or(character, |(_, representative)| *representative)
        };

        text.chars().map(represent).collect()
    }
}

fn single(character: char) -> ClassUnicodeRange {
    ClassUnicodeRange::new(character, character)
}

/// A literal character is a set of its own, and therefore represents itself.
fn collect_sets(tree: &Hir, sets: &mut Vec<ClassUnicode>) -> Option<()> {
    match tree.kind() {
        HirKind::Class(Class::Unicode(class)) => add_set(class, sets),
        HirKind::Literal(literal) => {
            let text = std::str::from_utf8(&literal.0).ok()?;
            text.chars().try_for_each(|character| add_set(&ClassUnicode::new([single(character)]), sets))
        }
        other => other.subs().iter().try_for_each(|child| collect_sets(child, sets)),
    }
}

fn add_set(set: &ClassUnicode, sets: &mut Vec<ClassUnicode>) -> Option<()> {
    if !set.is_ascii() && !sets.contains(set) {
        sets.push(set.clone());
    }

    (sets.len() <= Membership::BITS as usize).then_some(())
}

fn restrict(tree: &Hir, characters: &ClassUnicode) -> Hir {
    let restrict_all = |children: &[Hir]| children.iter().map(|child| restrict(child, characters)).collect();

    match tree.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            let mut restricted = characters.clone();
            restricted.intersect(class);
            Hir::class(Class::Unicode(restricted))
        }
        HirKind::Repetition(repetition) => {
            let mut operand = restrict(&repetition.sub, characters);

            // Without a group, `(?:a+)?` would be printed as `a+?`.
            if matches!(operand.kind(), HirKind::Repetition(_)) {
                operand = Hir::capture(Capture { index: 1, name: None, sub: Box::new(operand) });
            }
            Hir::repetition(repetition.with(operand))
        }
        HirKind::Capture(capture) => restrict(&capture.sub, characters),
        HirKind::Concat(children) => Hir::concat(restrict_all(children)),
        HirKind::Alternation(children) => Hir::alternation(restrict_all(children)),
        HirKind::Empty | HirKind::Literal(_) | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => tree.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::Alphabet;
    use regex::Regex;

    #[test]
    fn reduced_expression_matches_the_same_texts() {
        let parts = ["", "a", "K", "1", "\n", "\u{80}", "é", "É", "ö", "\u{212A}", "漢", "٣", "\u{E000}", "\u{10FFFF}"];
        let texts: Vec<String> =
            parts.iter().flat_map(|first| parts.map(|second| format!("{first}{second}"))).collect();

        for expression in [r"^(?:\pL+)?$", r"^é\P{Ll}|\p{Han}.$", r"(?i)^[ké]\pN*$", r"[^\pL\PL]|\p{Co}(?-u:\b)"] {
            let original = Regex::new(expression).unwrap();
            let (alphabet, restricted) = Alphabet::reduce(expression).unwrap();
            let reduced = Regex::new(&restricted).unwrap();

            for text in &texts {
                assert_eq!(
                    reduced.is_match(&alphabet.transcribe(text)),
                    original.is_match(text),
                    "{expression} {text}"
                );
            }
        }
    }

    #[test]
    fn long_expression_or_large_alphabet_is_not_reduced() {
        let class_of_bit = |bit: usize| {
            let members = ('一'..).step_by(2).take(300).enumerate().filter(|(index, _)| (index >> bit) & 1 == 1);
            format!("[{}]", members.map(|(_, member)| member).collect::<String>())
        };

        assert!(Alphabet::reduce(&(0..7).map(class_of_bit).collect::<String>()).is_some());
        assert!(Alphabet::reduce(&(0..9).map(class_of_bit).collect::<String>()).is_none());
        assert!(Alphabet::reduce(&".".repeat(5000)).is_none());
    }

    #[test]
    fn expression_with_too_many_sets_is_not_reduced() {
        let literal = |length: usize| ('一'..).take(length).collect::<String>();

        assert!(Alphabet::reduce(&literal(128)).is_some());
        assert!(Alphabet::reduce(&literal(129)).is_none());
    }
}
