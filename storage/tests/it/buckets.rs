//! Tests against real object stores, if these environment variables are set. `tests/e2e` starts the stores and sets
//! them:
//!
//! ```text
//! ROADSTEAD_TEST_S3=http://127.0.0.1:9000      ROADSTEAD_TEST_S3_BUCKET  ROADSTEAD_TEST_S3_KEY  ROADSTEAD_TEST_S3_SECRET
//! ROADSTEAD_TEST_AZURE=http://127.0.0.1:10000/devstoreaccount1
//!                   ROADSTEAD_TEST_AZURE_ACCOUNT  ROADSTEAD_TEST_AZURE_CONTAINER  ROADSTEAD_TEST_AZURE_KEY
//! ```

use std::io::Write as _;
use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use roadstead_proto::configuration::secret::Secret;
use roadstead_storage::config::{Azure, Backend, Cloud, Config, S3, S3Credentials, Service};
use roadstead_storage::testing::open;
use roadstead_storage::testing::sample::checksum_keys;
use roadstead_storage::testing::suite::Subject;

use crate::stores::{MIB, meter};

static PREFIXES: AtomicU32 = AtomicU32::new(0);

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"))
}

/// Whether a variable is set. If not, prints that once, bypassing the capture of test output.
fn is_set(name: &str, printed: &Once) -> bool {
    let is_set = std::env::var_os(name).is_some();
    if !is_set {
        printed.call_once(|| drop(writeln!(std::io::stderr(), "{name} is not set: skipping the tests that need it")));
    }
    is_set
}

pub(crate) fn has_s3() -> bool {
    static PRINTED: Once = Once::new();
    is_set("ROADSTEAD_TEST_S3", &PRINTED)
}

pub(crate) fn has_azure() -> bool {
    static PRINTED: Once = Once::new();
    is_set("ROADSTEAD_TEST_AZURE", &PRINTED)
}

/// A new prefix in a bucket.
fn new_prefix() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
    format!("test/{now:x}-{}-{}", std::process::id(), PREFIXES.fetch_add(1, Ordering::Relaxed))
}

/// A new prefix in the S3 bucket.
pub(crate) fn s3_cloud() -> Cloud {
    Cloud {
        service: Service::S3(S3 {
            bucket: variable("ROADSTEAD_TEST_S3_BUCKET"),
            region: None,
            path_style: None,
            credentials: Some(S3Credentials {
                access_key_id: variable("ROADSTEAD_TEST_S3_KEY"),
                secret_access_key: Secret::new(variable("ROADSTEAD_TEST_S3_SECRET")),
            }),
        }),
        prefix: new_prefix(),
        endpoint: Some(variable("ROADSTEAD_TEST_S3")),
        public_endpoint: None,
        allow_http: true,
        certificates: None,
    }
}

/// A new prefix in the Azure container.
pub(crate) fn azure_cloud() -> Cloud {
    Cloud {
        service: Service::Azure(Azure {
            account: variable("ROADSTEAD_TEST_AZURE_ACCOUNT"),
            container: variable("ROADSTEAD_TEST_AZURE_CONTAINER"),
            account_key: Some(Secret::new(variable("ROADSTEAD_TEST_AZURE_KEY"))),
        }),
        prefix: new_prefix(),
        endpoint: Some(variable("ROADSTEAD_TEST_AZURE")),
        public_endpoint: None,
        allow_http: true,
        certificates: None,
    }
}

/// The configuration of the whole stack over a bucket.
pub(crate) fn stack_over(cloud: Cloud, memory_bytes: u64) -> Config {
    Config { backend: Backend::Cloud(Box::new(cloud)), memory_bytes, ..Config::local("unused") }
}

async fn subject(cloud: fn() -> Cloud, memory_bytes: u64) -> Subject {
    let config = stack_over(cloud(), memory_bytes);
    let store = open(&config, &checksum_keys(), &meter()).await.unwrap().store;
    Subject { store, resources: Box::new(()) }
}

/// Without a cache: every read goes to the bucket.
pub(crate) fn s3() -> BoxFuture<'static, Subject> {
    subject(s3_cloud, 0).boxed()
}

/// The stack of stores that production uses.
pub(crate) fn s3_stack() -> BoxFuture<'static, Subject> {
    subject(s3_cloud, 64 * MIB).boxed()
}

/// Without a cache: every read goes to the container.
pub(crate) fn azure() -> BoxFuture<'static, Subject> {
    subject(azure_cloud, 0).boxed()
}
