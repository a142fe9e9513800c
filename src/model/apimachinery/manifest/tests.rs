use super::*;

fn problems(text: &str) -> Vec<String> {
    parse("x.yaml", text).into_iter().filter_map(|document| document.err().map(|error| error.to_string())).collect()
}

#[test]
fn invalid_document_does_not_affect_others() {
    let text = "# a comment\n---\napiVersion: v1\nkind: Pod\nmetadata: {name: a}\n---\napiVersion: v1\nkind: [\n---\n\
                apiVersion: v1\nkind: Service\nmetadata:\n  name: b\n";
    let documents = parse("x.yaml", text);
    assert_eq!(documents.len(), 3);
    assert_eq!(documents[0].as_ref().unwrap().name, "a");
    assert_eq!(documents[2].as_ref().unwrap().kind, "Service");
    let error = documents[1].as_ref().unwrap_err().to_string();
    assert!(error.starts_with("x.yaml, document 2 (line 6): line "), "{error}");
}

#[test]
fn error_mentions_tab_indentation() {
    let all = problems("apiVersion: v1\nkind: Pod\nmetadata:\n\tname: a\n");
    assert!(all[0].contains("line 4") && all[0].contains("tab"), "{all:?}");
}

#[test]
fn error_names_missing_or_mistyped_field() {
    for (text, expected) in [
        ("kind: Pod\nmetadata: {name: a}", "apiVersion: is missing"),
        ("apiVersion: v1\nmetadata: {name: a}", "kind: is missing"),
        ("apiVersion: v1\nkind: Pod", "metadata.name: is missing"),
        ("apiVersion: v1\nkind: Pod\nmetadata: {name: 7}", "metadata.name: is a number, a string is expected"),
        ("apiVersion: v1\nkind: Pod\nkind: Pod\nmetadata: {name: a}", "key \"kind\" already set"),
        ("- a\n- b", "this is a list"),
    ] {
        let all = problems(text);
        assert!(all.len() == 1 && all[0].contains(expected), "{text}: {all:?}");
    }
}

#[test]
fn skips_empty_documents_and_expands_lists() {
    assert!(parse("x", "").is_empty());
    assert!(parse("x", "---\n# only words\n---\n\n").is_empty());
    let list =
        "apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: Pod, metadata: {name: a}}\n- {kind: Pod}\n";
    let documents = parse("x", list);
    assert_eq!(documents[0].as_ref().unwrap().name, "a");
    assert!(documents[1].as_ref().unwrap_err().to_string().contains("items[1]: apiVersion"));
    let generated = parse("x", "{\"apiVersion\": \"v1\", \"kind\": \"Pod\", \"metadata\": {\"generateName\": \"a-\"}}");
    assert_eq!(generated[0].as_ref().unwrap().name, "");
}
