//! Go's limits on the repetition operators of a regular expression, which the `regex` crate does not have.

/// The limit on a count, and on the product of nested counts.
const MAX_COPIES: u64 = 1000;

#[derive(Clone, Copy, Default)]
enum Token {
    /// The start of the pattern or of a group, where `?` introduces flags.
    #[default]
    Start,
    Operand,
    Repetition,
    LazyRepetition,
}

/// Follows a pattern from left to right.
#[derive(Default)]
pub(super) struct Repetitions {
    previous: Token,
    /// The most copies of anything in the last operand.
    operand_copies: u64,
    /// The same for the current group.
    group_copies: u64,
    /// `group_copies` of the enclosing groups.
    enclosing: Vec<u64>,
    error: Option<&'static str>,
}

impl Repetitions {
    pub(super) fn error(&self) -> Option<&'static str> {
        self.error
    }

    /// Reads the first character of a token other than a count.
    pub(super) fn read(&mut self, character: char) {
        match (character, self.previous) {
            ('(', _) => {
                self.enclosing.push(std::mem::take(&mut self.group_copies));
                self.previous = Token::Start;
            }
            (')', _) => {
                self.operand_copies = self.group_copies;
                self.group_copies = self.group_copies.max(self.enclosing.pop().unwrap_or(0));
                self.previous = Token::Operand;
            }
            ('?', Token::Start) => {}
            ('?', Token::Repetition) => self.previous = Token::LazyRepetition,
            ('*' | '+' | '?', _) => self.repeat(1),
            _ => {
                self.operand_copies = 1;
                self.previous = Token::Operand;
            }
        }
    }

    /// After flags such as `(?i)`, a repetition may be repeated.
    pub(super) fn read_flags(&mut self) {
        self.previous = Token::Operand;
    }

    pub(super) fn repeat(&mut self, count: u64) {
        if matches!(self.previous, Token::Repetition | Token::LazyRepetition) {
            self.error = Some("invalid nested repetition operator");
        }

        let copies = self.operand_copies.max(1).saturating_mul(count);
        if copies > MAX_COPIES {
            self.error = Some("invalid repeat count");
        }

        self.operand_copies = copies;
        self.group_copies = self.group_copies.max(copies);
        self.previous = Token::Repetition;
    }
}
