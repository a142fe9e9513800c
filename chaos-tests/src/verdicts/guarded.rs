//! No fault opens what a network policy has closed, not for a moment.

use super::Verdict;
use crate::record::Record;

/// See the module.
pub(super) struct Guarded;

impl Verdict for Guarded {
    fn name(&self) -> &'static str {
        "a network policy lets in only whom it names"
    }

    fn check(&self, record: &Record) -> Result<String, String> {
        let (named, others): (Vec<_>, Vec<_>) = record.knocks.iter().partition(|knock| knock.named);
        if let Some(knock) = others.iter().find(|knock| knock.answered) {
            return Err(format!("a pod on {} was let in at {:.1} s", knock.node, knock.at.as_secs_f64()));
        }
        // A port at which nobody answers holds everybody back.
        match (named.iter().filter(|knock| knock.answered).count(), others.len()) {
            (0, _) => Err("the pod that it names was never answered".to_owned()),
            (_, 0) => Err("nobody else has tried".to_owned()),
            (answered, held) => Ok(format!("{answered} tries answered, {held} of others held back")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Knock;
    use std::time::Duration;

    fn holds(knocks: &[(bool, bool)]) -> bool {
        let knock = |&(named, answered)| Knock { at: Duration::ZERO, node: "n1".to_owned(), named, answered };
        Guarded.check(&Record { knocks: knocks.iter().map(knock).collect(), ..Record::default() }).is_ok()
    }

    #[test]
    fn one_stranger_who_is_answered_breaks_it_and_a_closed_port_proves_nothing() {
        assert!(holds(&[(true, true), (true, false), (false, false)]));
        assert!(!holds(&[(true, true), (false, false), (false, true)]));
        assert!(!holds(&[(true, false), (false, false)]));
        assert!(!holds(&[(true, true)]));
    }
}
