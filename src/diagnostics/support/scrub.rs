//! Removes secrets from free text, such as logs and error messages.

use crate::REDACTED;
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// A shorter value would match all over the text.
const MIN_KNOWN_SECRET_CHARS: usize = 4;

/// The first group of each pattern is kept, and the rest of the match is redacted.
const PATTERNS: [&str; 10] = [
    // A command that failed to start, with its variables expanded. It may span lines.
    r#"(exec \\*")(?s:.*?\\*": [^\n]*|[^\n]*)"#,
    // Private keys, also where the end is cut off.
    r"()-----BEGIN [A-Z ]*PRIVATE KEY-----(?s:.*?-----END [A-Z ]*PRIVATE KEY-----|[A-Za-z0-9+/=\\ \r\n]*)",
    // Validation errors quote values, up to a whole pod template with its environment.
    r"((?:Invalid|Unsupported|Duplicate) value: |expected [^,\n]{1,40}, got )[^\n]*",
    // User and password of a URL. S3 secret keys contain slashes.
    r#"(://)(?:[^\s/":]+:[^\s"]*|[^\s/"]+)@"#,
    // The rest of a query whose `@` the previous pattern took for the end of a password.
    r#"(://<redacted>@[^\s"?&]*&)[^\s"]+"#,
    // The query of a URL, where signatures go.
    r#"(://[^\s"?]+\?)[^\s"]+"#,
    r"((?i-u:\b(?:bearer|basic)) +)[A-Za-z0-9._~+/=-]{12,}",
    // JSON Web Tokens.
    r"()eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9._-]+",
    // Bootstrap and join tokens, whose ID is public.
    r"((?-u:\b)[a-z0-9]{6}\.)[a-z0-9]{16,}(?:\.[a-f0-9]{16,})?(?-u:\b)",
    // `password=x`, `"access_key": "x"`, `token: x`.
    r#"((?i-u:password|passwd|passphrase|token|secret|credentials?|(?:api|access|secret|private)[_-]?key)\\?"?(?:=|: ?| = ))(?:\\?"[^"\n]*"|[^\s",}]+)"#,
];

/// `None` if a pattern is invalid, in which case no text passes.
static REGEXES: LazyLock<Option<Vec<Regex>>> =
    LazyLock::new(|| PATTERNS.iter().map(|pattern| Regex::new(pattern).ok()).collect());

/// Redacts known secrets, and whatever has the form of a key, token or password.
#[derive(Default)]
pub struct Scrubber {
    known: Vec<String>,
}

impl Scrubber {
    pub fn with_known(mut secrets: Vec<String>) -> Self {
        secrets.retain(|secret| secret.chars().count() >= MIN_KNOWN_SECRET_CHARS);
        // One secret may contain another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self { known: secrets }
    }

    pub fn scrub(&self, text: &str) -> String {
        let Some(regexes) = &*REGEXES else { return REDACTED.to_owned() };

        let text = self.known.iter().fold(text.to_owned(), |text, secret| text.replace(secret, REDACTED));
        let redact = |captures: &Captures<'_>| {
            let end = if captures[0].ends_with('@') { "@" } else { "" };
            format!("{}{REDACTED}{end}", &captures[1])
        };

        regexes.iter().fold(text, |text, regex| regex.replace_all(&text, redact).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacts_what_has_the_form_of_a_secret() {
        let scrubber = Scrubber::with_known(vec!["hunter2".to_owned(), "hunter2-long".to_owned(), "a".to_owned()]);
        for (text, expected) in [
            ("GET https://me:p@ss@host/a failed", "GET https://<redacted>@host/a failed"),
            ("url=\"https://host/a?X-Amz-Signature=abc\" n=1", "url=\"https://host/a?<redacted>\" n=1"),
            ("exec \"dump\n-pvalue\": not found\nnext", "exec \"<redacted>\nnext"),
            ("Authorization: Bearer abcdefghijklmnop", "Authorization: Bearer <redacted>"),
            ("got eyJhbGciOiJSUzI1NiJ9.e30.c2ln here", "got <redacted> here"),
            ("join abc123.0123456789abcdef.00112233445566778899 x", "join abc123.<redacted> x"),
            ("to https://id:a/b+c@s3 failed", "to https://<redacted>@s3 failed"),
            ("https://r:5000/b?to=me@x.com&sig=abc n=1", "https://<redacted>@x.com&<redacted> n=1"),
            ("aws_secret_access_key = x y", "aws_secret_access_key = <redacted> y"),
            (
                "spec.template: Invalid value: {\"env\": 1}: immutable\nnext",
                "spec.template: Invalid value: <redacted>\nnext",
            ),
            (".data.pin: expected string, got 1234", ".data.pin: expected string, got <redacted>"),
            ("DB_PASSWORD=x y", "DB_PASSWORD=<redacted> y"),
            (r#"{"secretAccessKey":"a b","n":1}"#, r#"{"secretAccessKey":<redacted>,"n":1}"#),
            (r#"body="{\"token\":\"abc\"}""#, r#"body="{\"token\":<redacted>}""#),
            ("a -----BEGIN EC PRIVATE KEY-----\\nAAAA\\n-----END EC PRIVATE KEY----- b", "a <redacted> b"),
            ("a -----BEGIN PRIVATE KEY-----\nAAAA\nBB", "a <redacted>"),
            ("login with hunter2-long or hunter2", "login with <redacted> or <redacted>"),
        ] {
            assert_eq!(scrubber.scrub(text), expected);
        }
    }

    #[test]
    fn keeps_ordinary_text() {
        let text = "INFO raftsman_master::serve: serving https://10.0.0.1:6443/api image=r.io/a@sha256:00 secret \"db\" not found";
        assert_eq!(Scrubber::default().scrub(text), text);
    }
}
