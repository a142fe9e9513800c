//! The backups line of `raftsman status`.

use raftsman_apimachinery::duration;
use raftsman_client::member::{BackupAge, MemberRow};

/// The age of each master's last good backup and of the last in S3. Empty if no master reports on backups.
pub(crate) fn status_text<'a>(rows: impl Iterator<Item = &'a MemberRow>) -> String {
    let mut masters = Vec::new();
    let mut s3 = Vec::new();

    for row in rows {
        let (name, Some(backups)) = (&row.name, &row.backups) else { continue };
        if backups.is_empty() {
            masters.push(format!("{name} disabled"));
        }

        for backup in backups {
            if backup.destination == "s3" {
                s3.push(format!("S3 {}", age(backup)));
            } else {
                masters.push(format!("{name} {}", age(backup)));
            }
        }
    }

    masters.append(&mut s3);
    if masters.is_empty() { String::new() } else { format!("Backups: {}\n", masters.join(", ")) }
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
    fn shows_the_age_of_each_backup() {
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

        assert_eq!(status_text(rows.iter()), "Backups: m1 12m ago, m2 none known, m3 disabled, S3 10h ago\n");
        assert_eq!(status_text(rows[3..].iter()), "");
    }
}
