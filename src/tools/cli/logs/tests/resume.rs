use crate::logs::resume::ResumeState;

fn accepted(resume: &mut ResumeState, lines: &[&str]) -> Vec<String> {
    let text = |line: &&str| resume.accept(line.as_bytes()).map(|line| String::from_utf8_lossy(line.text).into_owned());
    lines.iter().filter_map(text).collect()
}

#[test]
fn neither_duplicates_nor_loses_lines() {
    let mut resume = ResumeState::default();
    let first = ["2026-01-01T00:00:01.1Z a", "2026-01-01T00:00:01.2Z b", "2026-01-01T00:00:01.2Z c"];
    assert_eq!(accepted(&mut resume, &first), ["a", "b", "c"]);
    assert_eq!(resume.since(), Some("2026-01-01T00:00:01.2Z"));

    resume.start_resume();
    // The whole second is sent again; the third line with the newest timestamp is new.
    let second = [
        "2026-01-01T00:00:01.1Z a",
        "2026-01-01T00:00:01.200000000Z b",
        "2026-01-01T00:00:01.2Z c",
        "2026-01-01T00:00:01.2Z d",
        "2026-01-01T00:00:01.25Z e",
    ];
    assert_eq!(accepted(&mut resume, &second), ["d", "e"]);

    resume.start_resume();
    assert_eq!(accepted(&mut resume, &["2026-01-01T00:00:01.25Z e", "2026-01-01T00:00:02Z "]), [""]);
}

#[test]
fn keeps_lines_when_clock_steps_back() {
    let mut resume = ResumeState::default();
    assert_eq!(accepted(&mut resume, &["2026-01-01T00:00:05Z a", "2026-01-01T00:00:04Z b"]), ["a", "b"]);
}

#[test]
fn keeps_lines_when_clock_steps_back_after_resume() {
    let mut resume = ResumeState::default();
    assert_eq!(accepted(&mut resume, &["2026-01-01T00:00:05Z a"]), ["a"]);
    resume.start_resume();
    let resent =
        ["2026-01-01T00:00:04Z z", "2026-01-01T00:00:05Z a", "2026-01-01T00:00:06Z b", "2026-01-01T00:00:03Z c"];
    assert_eq!(accepted(&mut resume, &resent), ["b", "c"]);
}
