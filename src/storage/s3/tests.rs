use super::*;
use bytes::Bytes;
use raftsman_config::S3Config;
use raftsman_s3_mock::{ACCESS_KEY, BUCKET, Fault, MockS3, SECRET_KEY};
use std::time::Duration;
use tokio::sync::mpsc;

const TIMEOUTS: Timeouts =
    Timeouts { response: Duration::from_secs(60), upload: Duration::from_secs(60), retry_delay: Duration::ZERO };

fn open(mock: &MockS3, bucket: &str, secret: &str, timeouts: Timeouts) -> Bucket {
    let environment = |name: &str| match name {
        "AWS_ACCESS_KEY_ID" => Some(ACCESS_KEY.to_owned()),
        "AWS_SECRET_ACCESS_KEY" => Some(secret.to_owned()),
        "AWS_ENDPOINT_URL" => Some(mock.endpoint()),
        _ => None,
    };
    Bucket::open_in(&S3Config { bucket: bucket.into(), ..S3Config::default() }, timeouts, &environment).unwrap()
}

fn start() -> (MockS3, Bucket) {
    let mock = MockS3::on_loopback().unwrap();
    let bucket = open(&mock, BUCKET, SECRET_KEY, TIMEOUTS);
    (mock, bucket)
}

async fn upload(bucket: &Bucket, key: &str, sizes: &[usize]) -> Result<(), S3Error> {
    let (sender, parts) = mpsc::channel(8);
    for (size, byte) in sizes.iter().zip(1..) {
        sender.send(Bytes::from(vec![byte; *size])).await.unwrap();
    }
    drop(sender);
    bucket.upload(key, parts).await
}

async fn download(bucket: &Bucket, key: &str) -> Result<Vec<u8>, S3Error> {
    let mut download = bucket.get(key).await?;
    let mut content = Vec::new();
    while let Some(chunk) = download.chunk().await? {
        content.extend_from_slice(&chunk);
    }
    Ok(content)
}

#[tokio::test]
async fn round_trips_keys_with_special_characters_across_pages() {
    let (_mock, bucket) = start();
    let keys = ["p q/%41", "p q/a&b<c", "p q/a+b=c?d#e", "p q/x", "p q/é"];
    for key in keys.iter().chain(&["other"]) {
        upload(&bucket, key, &[3]).await.unwrap();
        assert_eq!(download(&bucket, key).await.unwrap(), [1, 1, 1]);
    }
    assert_eq!(bucket.list("p q/").await.unwrap(), keys.map(|key| Object { key: key.into(), bytes: 3 }));
    bucket.delete("other").await.unwrap();
    assert!(download(&bucket, "other").await.unwrap_err().to_string().contains("404 NoSuchKey"));
    assert!(bucket.delete("p q/../x").await.unwrap_err().to_string().contains("as a segment"));
}

#[tokio::test]
async fn uploads_large_objects_in_parts() {
    let (mock, bucket) = start();
    for last in [0, 5] {
        upload(&bucket, "k", &[PART_BYTES, last]).await.unwrap();
        assert!(download(&bucket, "k").await.unwrap() == [vec![1; PART_BYTES], vec![2; last]].concat());
    }
    assert_eq!(mock.open_uploads(), 0);
}

#[tokio::test]
async fn failed_multipart_upload_leaves_nothing() {
    let (mock, bucket) = start();
    assert!(matches!(upload(&bucket, "k", &[PART_BYTES]).await, Err(S3Error::Cancelled)));
    mock.inject(Some(Fault::FailCompletion));
    let error = upload(&bucket, "k", &[PART_BYTES, 1]).await.unwrap_err().to_string();
    assert!(error.contains("200 InternalError"), "{error}");
    assert_eq!((mock.keys(), mock.open_uploads()), (Vec::new(), 0));
}

#[tokio::test]
async fn retries_only_transient_errors() {
    let (mock, bucket) = start();

    mock.inject(Some(Fault::Unavailable(2)));
    upload(&bucket, "k", &[1]).await.unwrap();

    mock.inject(Some(Fault::Unavailable(3)));
    assert!(bucket.list("").await.unwrap_err().to_string().contains("503 SlowDown"));

    for (name, secret, advice) in
        [(BUCKET, "wrong", "check the credentials"), ("absent", SECRET_KEY, "create the bucket")]
    {
        let before = mock.requests();
        let error = open(&mock, name, secret, TIMEOUTS).list("").await.unwrap_err().to_string();
        assert!(error.contains(advice) && mock.requests() == before + 1, "{error}");
    }
}

#[tokio::test]
async fn hanging_and_interrupted_responses_are_errors() {
    let (mock, bucket) = start();
    mock.put("k", vec![0; 100]);
    mock.inject(Some(Fault::InterruptDownloads));
    assert!(matches!(download(&bucket, "k").await, Err(S3Error::Transport { .. })));
    let timeout = Duration::from_millis(100);
    let impatient = open(&mock, BUCKET, SECRET_KEY, Timeouts { response: timeout, upload: timeout, ..TIMEOUTS });
    for fault in [Fault::StallDownloads, Fault::Hang] {
        mock.inject(Some(fault));
        assert!(download(&impatient, "k").await.unwrap_err().to_string().contains("timed out"));
    }
    assert!(upload(&impatient, "k", &[1]).await.unwrap_err().to_string().contains("timed out"));
}

#[tokio::test]
async fn does_not_follow_redirects() {
    let (mock, bucket) = start();
    mock.inject(Some(Fault::Redirect));
    assert!(bucket.list("").await.unwrap_err().to_string().contains("307"));
    assert_eq!(mock.requests(), 1);
}

#[test]
fn rejects_a_ca_file_without_certificates() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = S3Config { bucket: "b".into(), ca_file: Some(file.path().to_owned()), ..S3Config::default() };
    let error = Bucket::open_in(&config, TIMEOUTS, &|name| name.contains("ACCESS_KEY").then(|| "x".to_owned()));
    assert!(error.unwrap_err().to_string().contains("no PEM certificate"));
}

#[tokio::test]
async fn a_listing_may_have_any_length_but_must_make_progress() {
    let (mock, bucket) = start();
    // The mock's pages have two keys.
    (0..500).for_each(|number| mock.put(&format!("data/{number:03}"), "x"));
    let last = bucket.list_matching("data/", |object| object.key.ends_with("499")).await.unwrap();
    assert_eq!(last, [Object { key: "data/499".into(), bytes: 1 }]);

    let mut progress = bucket::ListProgress::default();
    assert!(progress.check(&last).is_ok() && progress.check(&last).is_err());
    assert!((0..2_000).any(|_| progress.check(&[]).is_err()));
}
