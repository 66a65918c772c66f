//! The S3 server of the kit as a program, for tests that are not written in Rust or need it in a process of its own.

use std::path::PathBuf;

use clap::Parser;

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
async fn main() {
    let Args { listen, access_key, secret_key, directory } = Args::parse();
    roadstead_testkit::bucket::serve_with_keys(&listen, &directory, &access_key, &secret_key).await;
    std::future::pending().await
}
