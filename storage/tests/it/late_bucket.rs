//! A start while the bucket is unavailable. The bucket is an HTTP server that has at most a marker.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use roadstead_proto::configuration::secret::Secret;
use roadstead_storage::config::{Cloud, S3, S3Credentials, Service};
use roadstead_storage::error::StorageErrorKind;
use roadstead_storage::open;
use roadstead_storage::open::{OpenError, OpenedStorage};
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
    async fn open(behaviour: Behaviour) -> (Self, Result<OpenedStorage, OpenError>) {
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

async fn open_at(endpoint: String) -> Result<OpenedStorage, OpenError> {
    let credentials = Some(S3Credentials { access_key_id: "AKID".to_owned(), secret_access_key: Secret::new("x") });
    let s3 = S3 { bucket: "images".to_owned(), region: None, path_style: None, credentials };
    let service = Service::S3(s3);
    let prefix = String::new();
    let endpoint = Some(endpoint);
    let cloud = Cloud { service, prefix, endpoint, public_endpoint: None, allow_http: true, certificates: None };
    open(&stack_over(cloud, MIB), &checksum_keys(), &meter()).await
}

#[tokio::test]
async fn storage_opens_without_its_bucket_and_says_why() {
    let store = open_at("http://127.0.0.1:9".to_owned()).await.unwrap().store;
    let error = store.probe().await.unwrap_err();
    assert_eq!(error.kind(), StorageErrorKind::Unavailable);
    let expected = "/roadstead-store: Connection refused (the object store cannot be reached: correct the endpoint";
    assert!(format!("{error:?}").contains(expected), "{error:?}");
}

#[tokio::test]
async fn a_bucket_that_comes_late_is_tested_and_then_used() {
    let (bucket, opened) = Bucket::open(Err(503)).await;
    let store = opened.unwrap().store;
    let sample = Sample::new(100, 1);
    assert!(store.put(&sample.key, sample.body()).await.is_err());
    bucket.set(Ok(LAYOUT));
    let stored = async {
        while store.put(&sample.key, sample.body()).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, stored).await.expect("the bucket is used");
    assert_eq!(store.presign(&sample.key, TIMEOUT).await.unwrap(), None, "clients would be redirected in vain");
}

#[tokio::test]
async fn nothing_is_written_to_a_late_bucket_with_another_layout() {
    let (bucket, opened) = Bucket::open(Err(503)).await;
    let store = opened.unwrap().store;
    let sample = Sample::new(100, 1);
    bucket.set(Ok("roadstead-store 1\n"));
    let mut served = bucket.served.subscribe();
    let checked_twice = served.wait_for(|served| served.iter().filter(|method| *method == "GET").count() >= 2);
    drop(tokio::time::timeout(TIMEOUT, checked_twice).await.expect("the layout is checked"));
    let error = store.put(&sample.key, sample.body()).await.unwrap_err();
    assert!(format!("{error:?}").contains("it has format 1"), "{error:?}");
    assert!(!served.borrow().iter().any(|method| method == "PUT"));
}

#[tokio::test]
async fn a_bucket_that_refuses_or_does_not_exist_ends_the_start() {
    for status in [400, 403, 404] {
        assert!(Bucket::open(Err(status)).await.1.is_err(), "{status}");
    }
}
