//! Check results as JUnit XML.

use super::chart::escape;
use super::model::ReportModel;
use super::terminal::summary;

/// XML cannot represent most control characters, even as references.
fn xml_text(text: &str) -> String {
    escape(&text.replace(|character: char| character.is_control() && character != '\n', " "))
}

/// Renders one test case for each check.
pub fn junit(model: &ReportModel<'_>) -> String {
    let failures = model.checks.iter().filter(|check| check.outcome.is_err()).count();
    let mut lines = vec![
        r#"<?xml version="1.0" encoding="UTF-8"?>"#.to_owned(),
        format!(
            r#"<testsuites><testsuite name="raftsman chaos" tests="{}" failures="{failures}" time="{:.1}">"#,
            model.checks.len(),
            model.end.as_secs_f64()
        ),
    ];

    for check in model.checks {
        let result = match &check.outcome {
            Ok(evidence) => format!("<system-out>{}</system-out>", xml_text(evidence)),
            Err(violation) => format!(r#"<failure message="{}"/>"#, xml_text(violation)),
        };
        lines.push(format!(r#"<testcase classname="chaos" name="{}">{result}</testcase>"#, xml_text(&check.name)));
    }

    lines.push(format!("<system-out>{}</system-out></testsuite></testsuites>\n", xml_text(&summary(model))));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn command_output_stays_text() {
        assert_eq!(super::xml_text("\u{1b}<a b=\"&\">"), " &lt;a b=&quot;&amp;&quot;&gt;");
    }
}
