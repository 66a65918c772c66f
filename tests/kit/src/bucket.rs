//! An S3 server that checks signatures (s3s-fs), in the process of the test.

use std::net::SocketAddr;
use std::path::Path;

use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use tokio::net::TcpListener;

pub const ACCESS_KEY: &str = "AKID";
pub const SECRET_KEY: &str = "secret-of-the-test-bucket";

/// Serves each folder of `directory` as a bucket, until the runtime ends. Returns the address that it listens on.
pub async fn serve(listen: &str, directory: &Path) -> SocketAddr {
    serve_with_keys(listen, directory, ACCESS_KEY, SECRET_KEY).await
}

/// The same with other credentials.
pub async fn serve_with_keys(listen: &str, directory: &Path, access_key: &str, secret_key: &str) -> SocketAddr {
    let mut service = S3ServiceBuilder::new(s3s_fs::FileSystem::new(directory).unwrap());
    service.set_auth(SimpleAuth::from_single(access_key, secret_key));
    let service = service.build();
    let listener = TcpListener::bind(listen).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let service = service.clone();
            tokio::spawn(async move {
                let _ = auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    address
}
