use super::*;
use crate::lease::Holder;
use raftsman_s3_mock::{BUCKET, MockS3};

const VALIDITY: Duration = Duration::from_secs(300);

/// A cluster that has written a backup to a directory and to a bucket, and was then restored with the same configuration.
struct Restored {
    fixture: Fixture,
    mock: MockS3,
    config: Value,
    original: Holder,
}

impl Restored {
    async fn new() -> Self {
        let fixture = Fixture::new().await;
        let mock = MockS3::on_loopback().unwrap();
        fixture.write("credentials", &raftsman_s3_mock::credentials());
        let s3 = json!({
            "bucket": BUCKET, "endpoint": mock.endpoint(), "credentialsFile": fixture.path("credentials"),
            "allowUnencrypted": true,
        });
        let config = json!({ "every": "1h", "keep": 1, "dir": fixture.path("backups"), "s3": s3 });
        let original = Holder::of(&fixture.store.view());

        let this = Self { fixture, mock, config, original };
        assert_eq!(this.back_up().await, [Ok(HOUR), Ok(HOUR)]);
        this.fixture.advance(HOUR);
        this.renew(&this.original).await;

        this.fixture.advance(VALIDITY / 5);
        let epoch = this.fixture.clock.time().as_millisecond() as u64;
        let ops = vec![Op::BeginEpoch { revision: 1_000, epoch }];
        this.fixture.store.propose(Txn { ops, ..Txn::default() }).await.unwrap();
        this
    }

    async fn renew(&self, holder: &Holder) {
        for root in self.fixture.backups(self.config.clone()).shared_roots {
            // A trial's renewal fails.
            let _ = holder.renew(&root, self.fixture.clock.time(), VALIDITY).await;
        }
    }

    async fn back_up(&self) -> [Result<Duration, String>; 2] {
        let backups = self.fixture.backups(self.config.clone());
        let local = backups.local.unwrap().run_once().await.map_err(|error| error.to_string());
        let s3 = backups.s3.unwrap().run_once().await.map_err(|error| error.to_string());
        [local, s3]
    }

    fn contents(&self) -> (Vec<String>, Vec<String>) {
        (self.fixture.files(), self.mock.keys())
    }
}

#[tokio::test]
async fn a_trial_writes_nothing_even_after_the_original_has_stopped() {
    let trial = Restored::new().await;
    let before = trial.contents();
    assert_eq!(trial.back_up().await, [Ok(VALIDITY * 4 / 5), Ok(VALIDITY * 4 / 5)]);

    trial.fixture.advance(VALIDITY / 5);
    trial.renew(&trial.original).await;
    trial.fixture.advance(HOUR * 24);
    trial.renew(&Holder::of(&trial.fixture.store.view())).await;

    for result in trial.back_up().await {
        assert!(result.unwrap_err().contains("has run since"));
    }
    assert_eq!(trial.contents(), before);
}

#[tokio::test]
async fn a_successor_writes_once_the_lease_has_expired() {
    let successor = Restored::new().await;
    successor.fixture.advance(VALIDITY * 4 / 5);

    assert_eq!(successor.back_up().await, [Ok(HOUR), Ok(HOUR)]);

    let (files, keys) = successor.contents();
    assert_eq!(files, [name("0105")]);
    assert!(keys.iter().any(|key| key.ends_with(&name("0105"))), "{keys:?}");
}
