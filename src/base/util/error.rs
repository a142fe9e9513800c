//! Inspects and formats an error's chain of sources.

use std::error::Error;

/// Iterates over an error and its sources, outermost first.
pub fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// The innermost source: `Connection refused`, rather than the `transport error` that wraps it.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    causes(error).last().unwrap_or(error)
}

/// Joins an error and its sources into one line. A source is skipped if an outer error has quoted it.
pub fn error_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();

    for source in causes(error).skip(1) {
        let source_text = source.to_string();
        if !text.contains(&source_text) {
            text.push_str(": ");
            text.push_str(&source_text);
        }
    }

    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[derive(Debug, thiserror::Error)]
    #[error("{message}")]
    struct Wrapper {
        message: &'static str,
        source: Box<dyn Error + Send + Sync>,
    }

    fn refused_request() -> Wrapper {
        let connect = Wrapper { message: "connect failed: refused", source: io::Error::other("refused").into() };

        Wrapper { message: "request failed", source: connect.into() }
    }

    #[test]
    fn chain_quotes_each_source_once() {
        assert_eq!(error_chain(&refused_request()), "request failed: connect failed: refused");
    }

    #[test]
    fn root_cause_is_the_innermost_source_or_the_error_itself() {
        assert_eq!(root_cause(&refused_request()).to_string(), "refused");
        assert_eq!(root_cause(&io::Error::other("alone")).to_string(), "alone");
    }
}
