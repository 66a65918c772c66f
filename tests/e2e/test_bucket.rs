//! An S3 server that checks signatures (s3s-fs). It is in this package so that `cargo test` does not build it.

use std::path::PathBuf;

use clap::Parser;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use tokio::net::TcpListener;

/// Serves each folder of a directory as a bucket.
#[derive(Parser)]
struct Args {
    #[arg(long, value_name = "ADDRESS")]
    listen: String,
    #[arg(long)]
    access_key: String,
    #[arg(long)]
    secret_key: String,
    directory: PathBuf,
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let Args { listen, access_key, secret_key, directory } = Args::parse();
    let mut service = S3ServiceBuilder::new(s3s_fs::FileSystem::new(directory).expect("the directory exists"));
    service.set_auth(SimpleAuth::from_single(access_key, secret_key));
    let service = service.build();
    let listener = TcpListener::bind(listen).await?;
    println!("listening");
    loop {
        let (stream, _) = listener.accept().await?;
        let _ = stream.set_nodelay(true);
        let service = service.clone();
        tokio::spawn(async move {
            let _ = auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
        });
    }
}
