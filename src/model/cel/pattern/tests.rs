use super::Pattern;

#[test]
fn reports_what_only_go_rejects() {
    let go_error = |pattern: &str| Pattern::for_schema(pattern).unwrap().go_error();

    for pattern in ["a{1001}", "(a{2}|b){1,501}", "a++", "a{2}{3}", "a*??", r"\u0061", r"[.-\w]", "[_--]"] {
        assert!(go_error(pattern).is_some(), "{pattern}");
    }
    for pattern in ["a{1000}b{2}", "(?:a{2}|b){1,500}?", "(a+)*", r"\++[*]*\\u", r"[\w-\.!-\/]", "[+--]", "a{,2}+"] {
        assert_eq!(go_error(pattern), None, "{pattern}");
    }

    assert!(go_error("[^_-[:alpha:]]*").is_some());
    assert_eq!(go_error("[+-[:alpha:]]*"), None);
}

#[test]
fn syntax_matches_go() {
    for (pattern, text, should_match) in [
        (r"^\d+$", "123", true),
        (r"^\d+$", "١٢٣", false),
        (r"^[\w.]+$", "a_1.b", true),
        (r"^[\w-.]+$", "a-1.b", true),
        (r"^[\s-z]+$", "a", false),
        (r"^[^\W]+$", "ab", true),
        (r"^\w$", "ä", false),
        (r"^[[:alpha:]]+$", "ab", true),
        (r"^[]a]+$", "]a", true),
        (r"^[a&&b]+$", "&a", true),
        (r"^[a[]+$", "[a", true),
        (r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", "a-b", true),
        (r"^[a-]+$", "a-", true),
        (r"\Qa.b\E$", "a.b", true),
        (r"\Qa.b\E$", "axb", false),
        (r"a$", "a\n", false),
        (r"\bfoo\b", "a foo b", true),
        (r"^{a}{2,}$", "{a}}", true),
        (r"^[^\0]+$", "a0", true),
        (r"^[^\0]+$", "a\0", false),
        (r"^\101\x{4A}[\x41-\x43]$", "AJB", true),
        (r"^\p{Han}+$", "漢字", true),
        (r"^\p{^Han}+$", "漢字", false),
        (r"^[\pN-z]+$", "1-z", true),
        (r"^[+--]+$", "+,-", true),
        (r"^[--/]+$", "-./", true),
        (r"^[a-c-e]$", "d", false),
        (r"^[\w-]+$", "a-", true),
        (r"(?i)ABC", "abc", true),
        (r"^a+(?i)?b$", "B", true),
        (r"^a(?i){2}$", "aA", false),
        (r"^(?P<a>x)(?<a>y)(?P<1>z)$", "xyz", true),
        // Unlike in Go, a class after a dash stays a class, because stored patterns rely on it.
        (r"^[_-[:alpha:]]+$", "a-_", true),
        (r"^[+-]?\d", "-1", true),
    ] {
        assert_eq!(Pattern::new(pattern).unwrap().is_match(text), should_match, "{pattern} in {text}");
    }
}

#[test]
fn stored_patterns_that_go_rejects_are_enforced() {
    for text in ["^[_--]+$", "^[+--_-.]+$", "^[_---a-.]+$", r"^[.-\w]+$"] {
        let pattern = Pattern::for_schema(text).unwrap();

        assert!(pattern.is_match("_-"), "{text}");
        assert!(!pattern.is_match("!"), "{text}");
    }

    assert!(Pattern::for_schema("--[z-a]").is_err());
}

#[test]
fn unicode_class_may_have_a_length_limit() {
    let text = r"^[\p{L}\p{N}_]{1,253}$";

    let pattern = Pattern::new(text).unwrap();
    assert!(pattern.is_match("größe_1"));
    assert!(!pattern.is_match(&"a".repeat(254)));

    let matcher = Pattern::for_schema(r"^\p{L}{1,1000}$").unwrap();
    assert!(matcher.is_match(&"ö".repeat(1000)));
    assert!(!matcher.is_match(&"ö".repeat(1001)));
    assert!(!matcher.is_match("٣"));
}

#[test]
fn rejects_invalid_and_oversized_patterns() {
    for invalid in ["(", "[a", "(?=a)", r"\8", r"(a)\1", r"\p{Nothing}", "[z-a]", "(a{1000}){1000}", r"\"] {
        assert!(Pattern::new(invalid).is_err(), "{invalid}");
    }
    assert!(Pattern::new("(").unwrap_err().to_string().starts_with("error parsing regexp: "));
    let small = Pattern::new("aaaaaaaaa").unwrap();
    let large = Pattern::new("(a{1000})").unwrap();
    assert!(large.cost(100) > small.cost(100));
}
