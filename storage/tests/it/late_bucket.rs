//! A store that is opened while its bucket fails. The bucket is an HTTP server that has at most a marker.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::time::Timestamp;
use roadstead_storage::config::{Cloud, S3, S3Credentials, Service};
use roadstead_storage::error::with_causes;
use roadstead_storage::object::{Backup, BackupKind, BackupName, BackupPart, SegmentFolder, SegmentKind, SegmentName};
use roadstead_storage::open;
use roadstead_storage::open::OpenedStorage;
use roadstead_storage::testing::sample::{Sample, checksum_keys};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::buckets::stack_over;
use crate::stores::{MIB, meter};

const TIMEOUT: Duration = Duration::from_secs(60);
const LAYOUT: &str = "roadstead-store 2\n";

/// The text of the marker, or the status of all responses.
type Behaviour = Result<&'static str, u16>;

#[derive(Clone)]
struct Bucket {
    behaviour: Arc<Mutex<Behaviour>>,
    /// The methods of the requests that it has served.
    served: watch::Sender<Vec<String>>,
}

impl Bucket {
    async fn open(behaviour: Behaviour) -> (Self, OpenedStorage) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let bucket = Self { behaviour: Arc::new(Mutex::new(behaviour)), served: watch::Sender::default() };
        let server = bucket.clone();
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                tokio::spawn(server.clone().serve(BufReader::new(connection)));
            }
        });
        (bucket, open_at(endpoint).await)
    }

    async fn serve(self, mut connection: BufReader<TcpStream>) -> std::io::Result<()> {
        let mut head = String::new();
        while connection.read_line(&mut head).await? > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        connection.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
        let mut words = head.split(' ');
        let method = words.next().unwrap_or_default();
        let target = words.next().unwrap_or_default();
        let behaviour = *self.behaviour.lock().unwrap();
        let (status, body) =
            behaviour.map_or_else(|status| (status, String::new()), |marker| answer(method, target, marker));
        let head = format!(
            "HTTP/1.1 {status} -\r\ncontent-length: {}\r\ncontent-range: bytes 10-14/47\r\netag: \"1\"\r\nconnection: close\r\n\
             last-modified: Mon, 01 Jan 2024 00:00:00 GMT\r\n\r\n",
            body.len()
        );
        if behaviour.is_ok() {
            self.served.send_modify(|served| served.push(method.to_owned()));
        }
        connection.write_all((head + &body).as_bytes()).await
    }

    fn set(&self, behaviour: Behaviour) {
        *self.behaviour.lock().unwrap() = behaviour;
    }
}

/// The least that passes the tests of a start. Signed URLs do not work.
fn answer(method: &str, target: &str, marker: &str) -> (u16, String) {
    let listed = target.split(['?', '&']).find_map(|pair| pair.strip_prefix("prefix="));
    match (method, listed) {
        ("GET", Some(folder)) => {
            let key = format!("{}uploaded", folder.replace("%2F", "/"));
            let time = "2024-01-01T00:00:00Z";
            let object = format!("<Key>{key}</Key><Size>47</Size><LastModified>{time}</LastModified>");
            (200, format!("<ListBucketResult><Contents>{object}</Contents></ListBucketResult>"))
        }
        ("GET", None) if target.ends_with("/roadstead-store") => (200, marker.to_owned()),
        ("GET", None) => (206, "tests".to_owned()),
        ("POST", _) => (200, "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>".to_owned()),
        _ => (200, String::new()),
    }
}

async fn open_at(endpoint: String) -> OpenedStorage {
    let credentials = Some(S3Credentials { access_key_id: "AKID".to_owned(), secret_access_key: Secret::new("x") });
    let s3 = S3 { bucket: "images".to_owned(), region: None, path_style: None, credentials };
    let service = Service::S3(s3);
    let prefix = String::new();
    let endpoint = Some(endpoint);
    let cloud = Cloud { service, prefix, endpoint, public_endpoint: None, allow_http: true, certificates: None };
    open(&stack_over(cloud, MIB), &checksum_keys(), &meter()).await.unwrap()
}

#[tokio::test]
async fn storage_opens_without_its_bucket_and_its_test_says_why() {
    let opened = open_at("http://127.0.0.1:9".to_owned()).await;
    let error = with_causes(&opened.cluster_objects.test().await.unwrap_err());
    let expected = "/roadstead-store: Connection refused (the object store cannot be reached: correct the endpoint";
    assert!(error.contains(expected), "{error}");
}

#[tokio::test]
async fn a_bucket_passes_its_test_once_it_works_however_it_failed() {
    for status in [400, 403, 404, 503] {
        let (bucket, opened) = Bucket::open(Err(status)).await;
        assert!(opened.cluster_objects.test().await.is_err(), "{status}");

        bucket.set(Ok(LAYOUT));
        opened.cluster_objects.test().await.unwrap();
        opened.cluster_objects.allow_writes();

        let sample = Sample::new(100, 1);
        sample.put(&*opened.store).await;
        assert_eq!(opened.store.presign(&sample.key, TIMEOUT).await.unwrap(), None, "signed URLs do not work");
    }
}

#[tokio::test]
async fn a_bucket_with_another_layout_fails_its_test_before_anything_is_written() {
    let (bucket, opened) = Bucket::open(Ok("roadstead-store 1\n")).await;
    let error = with_causes(&opened.cluster_objects.test().await.unwrap_err());
    assert!(error.contains("it has format 1"), "{error}");
    assert_eq!(*bucket.served.borrow(), ["GET"]);
}

#[tokio::test]
async fn no_write_or_deletion_reaches_a_bucket_before_writes_are_allowed() {
    let (bucket, OpenedStorage { store, segments, cluster_objects, .. }) = Bucket::open(Ok(LAYOUT)).await;
    let sample = Sample::new(100, 1);
    let segment = SegmentName::new(SegmentFolder::of(SegmentKind::Pulls, Timestamp(0)), "a").unwrap();
    let name = BackupName::new(Timestamp(0), BackupKind::Manual);
    let part = BackupPart { backup: name, number: 0, is_last: true };

    let results = [
        store.put(&sample.key, sample.body()).await.map(drop),
        store.delete(&sample.key).await,
        store.abort_uploads(Timestamp(u64::MAX)).await.map(drop),
        store.probe().await,
        store.time().await.map(drop),
        segments.put(&segment, "records".into()).await,
        segments.delete(&segment).await,
        cluster_objects.put_part(part, "metadata".into()).await,
        cluster_objects.delete(&Backup { name, parts: vec![part] }).await,
    ];
    assert!(results.iter().all(Result::is_err), "{results:?}");
    let served = bucket.served.borrow().clone();
    assert!(served.iter().all(|method| method == "HEAD"), "{served:?}");

    assert!(store.stat(&sample.key).await.is_ok(), "reads are allowed");
}
