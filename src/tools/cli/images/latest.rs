//! The hint that pods do not use a loaded `:latest` image by default.

/// Prints the hint for each of these normalized references that has the tag `latest`.
pub(super) fn print_hints<'a>(names: impl IntoIterator<Item = &'a String>) {
    for name in names.into_iter().filter(|name| name.ends_with(":latest")) {
        eprintln!(
            "hint: pods pull {name} from its registry by default, because its tag is latest; to run this copy, set `imagePullPolicy: IfNotPresent` or use another tag"
        );
    }
}
