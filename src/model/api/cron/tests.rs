use super::*;

fn time(text: &str) -> Timestamp {
    text.parse().unwrap()
}

fn schedule(text: &str, name: &str) -> Schedule {
    Schedule::parse(text, zone(name).unwrap()).unwrap()
}

#[test]
fn next_time_matches_upstream() {
    for (text, after, next) in [
        ("*/15 * * * *", "2026-07-09T14:45:00Z", "2026-07-09T15:00:00Z"),
        ("*/15 * * * *", "2026-07-09T14:59:59.5Z", "2026-07-09T15:00:00Z"),
        ("20-35/15 * * * *", "2026-07-09T14:20:00Z", "2026-07-09T14:35:00Z"),
        ("5/25 * * * *", "2026-07-09T14:30:00Z", "2026-07-09T14:55:00Z"),
        ("0 0 * feb mon/2", "2026-01-01T00:00:00Z", "2026-02-02T00:00:00Z"),
        ("30 08 ? Jun Sun", "2026-06-01T00:00:00Z", "2026-06-07T08:30:00Z"),
        // Either day field matches, unless one is a star.
        ("0 0 13 * fri", "2026-03-06T00:00:00Z", "2026-03-13T00:00:00Z"),
        ("0 0 13 * fri", "2026-03-01T00:00:00Z", "2026-03-06T00:00:00Z"),
        ("0 0 * * fri", "2026-03-06T00:00:00Z", "2026-03-13T00:00:00Z"),
        ("0 0 */2 * fri", "2026-03-01T00:00:00Z", "2026-03-03T00:00:00Z"),
        ("0 0 29 2 *", "2026-01-01T00:00:00Z", "2028-02-29T00:00:00Z"),
        ("@weekly", "2026-03-06T00:00:00Z", "2026-03-08T00:00:00Z"),
        ("@yearly", "2026-03-06T00:00:00Z", "2027-01-01T00:00:00Z"),
    ] {
        let actual = schedule(text, "UTC").next(Timestamp::UNIX_EPOCH, time(after));
        assert_eq!(actual, Some(time(next)), "{text} after {after}");
    }

    assert_eq!(schedule("0 0 30 2 *", "UTC").next(Timestamp::UNIX_EPOCH, time("2026-01-01T00:00:00Z")), None);
}

#[test]
fn handles_dst_transitions() {
    let next = |text: &str, name: &str, after: &str| schedule(text, name).next(Timestamp::UNIX_EPOCH, time(after));
    assert_eq!(next("0 9 * * *", "Europe/Berlin", "2026-07-01T08:00:00Z"), Some(time("2026-07-02T07:00:00Z")));
    assert_eq!(next("0 9 * * *", "Asia/Kolkata", "2026-07-01T03:30:00Z"), Some(time("2026-07-02T03:30:00Z")));
    // On 29 March there is no 2:30 in Berlin; on 25 October there are two.
    assert_eq!(next("30 2 * * *", "Europe/Berlin", "2026-03-28T02:00:00Z"), Some(time("2026-03-30T00:30:00Z")));
    assert_eq!(next("30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z"), Some(time("2026-10-25T00:30:00Z")));
    assert_eq!(next("30 2 * * *", "Europe/Berlin", "2026-10-25T00:30:00Z"), Some(time("2026-10-25T01:30:00Z")));
    // In Beirut, this day starts at 1:00.
    assert_eq!(next("0 * 29 3 *", "Asia/Beirut", "2026-03-20T00:00:00Z"), Some(time("2026-03-28T22:00:00Z")));
    assert!(zone("Europe/Nowhere").is_none() && zone("europe/berlin").is_none());
}

#[test]
fn finds_last_scheduled_time() {
    for (text, since, until, last) in [
        ("* * * * *", "2026-01-01T00:00:00Z", "2026-07-09T14:45:30Z", Some("2026-07-09T14:45:00Z")),
        ("0 * * * *", "2026-07-09T14:00:00Z", "2026-07-09T14:59:59Z", None),
        ("0 * * * *", "2026-07-09T14:00:00Z", "2026-07-09T15:00:00Z", Some("2026-07-09T15:00:00Z")),
        // Every minute of Mondays: the last one is days ago.
        ("* * * * 1", "2020-01-01T00:00:00Z", "2026-03-08T12:00:00Z", Some("2026-03-02T23:59:00Z")),
        ("@every 90m", "2026-01-01T00:10:05Z", "2026-01-01T04:00:00Z", Some("2026-01-01T03:10:05Z")),
    ] {
        let actual = schedule(text, "UTC").last(time(since), time(until));
        assert_eq!(actual, last.map(time), "{text}");
    }

    let every = schedule("@every 1h30m", "UTC");
    let since = time("2026-01-01T00:10:05Z");
    assert_eq!(every.next(since, time("2026-01-01T01:40:05Z")), Some(time("2026-01-01T03:10:05Z")));
}

#[test]
fn rejects_invalid_schedules() {
    for (text, message) in [
        ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
        ("60 * * * *", "end of range (60) above maximum (59): 60"),
        ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
        ("* * * * 7", "end of range (7) above maximum (6): 7"),
        ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("x * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("@often", "unrecognized descriptor: @often"),
        ("@every soon", "failed to parse duration @every soon: time: invalid duration \"soon\""),
    ] {
        assert_eq!(Schedule::parse(text, TimeZone::UTC).unwrap_err(), message);
    }
}
