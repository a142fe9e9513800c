//! The backups line of `raftsman status`.

use raftsman_apimachinery::duration;
use raftsman_client::member::{BackupAge, MemberRow};

/// The age of each master's last good backup and of the last in S3, and a warning for each that is overdue. Empty if
/// no master reports on backups.
pub(crate) fn status_text<'a>(rows: impl Iterator<Item = &'a MemberRow>) -> String {
    let mut masters = Vec::new();
    let mut s3 = Vec::new();
    let mut warnings = String::new();

    for row in rows {
        let (name, Some(backups)) = (&row.name, &row.backups) else { continue };
        if backups.is_empty() {
            masters.push(format!("{name} disabled"));
        }

        for backup in backups {
            let is_s3 = backup.destination == "s3";
            if is_s3 {
                s3.push(format!("S3 {}", age(backup)));
            } else {
                masters.push(format!("{name} {}", age(backup)));
            }

            if backup.overdue {
                let what = if is_s3 { "the backup to S3" } else { "the scheduled backup" };
                warnings.push_str(&format!("{name}: {what} is overdue; see this master's log\n"));
            }
        }
    }

    masters.append(&mut s3);
    if masters.is_empty() { String::new() } else { format!("Backups: {}\n{warnings}", masters.join(", ")) }
}

fn age(backup: &BackupAge) -> String {
    let ago = |seconds: u64| format!("{} ago", duration::human(i64::try_from(seconds).unwrap_or(i64::MAX)));
    backup.age_seconds.map_or_else(|| "none known".to_owned(), ago)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn shows_ages_and_warns_of_overdue_backups() {
        let rows: Vec<MemberRow> = serde_json::from_value(json!([
            { "name": "m1", "backups": [
                { "destination": "local", "ageSeconds": 720 },
                { "destination": "s3", "ageSeconds": 36_000, "overdue": true },
            ] },
            { "name": "m2", "backups": [{ "destination": "local", "ageSeconds": null }] },
            { "name": "m3", "backups": [] },
            { "name": "unreachable" },
        ]))
        .unwrap();

        assert_eq!(
            status_text(rows.iter()),
            "Backups: m1 12m ago, m2 none known, m3 disabled, S3 10h ago\n\
             m1: the backup to S3 is overdue; see this master's log\n"
        );
        assert_eq!(status_text(rows[3..].iter()), "");
    }
}
