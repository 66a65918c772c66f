//! An S3 server that checks signatures (s3s-fs). It is in this package so that `cargo test` does not build it.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use futures::{FutureExt as _, TryStreamExt as _};
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, CONTENT_RANGE};
use hyper::service::{Service, service_fn};
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, sleep_until};

/// Serves each folder of a directory as a bucket.
#[derive(Parser)]
struct Args {
    #[arg(long, value_name = "ADDRESS")]
    listen: String,
    #[arg(long)]
    access_key: String,
    #[arg(long)]
    secret_key: String,
    /// Added to each request.
    #[arg(long, default_value_t = 0)]
    delay_ms: u64,
    /// Bytes per second that each response may have.
    #[arg(long)]
    rate: Option<f64>,
    directory: PathBuf,
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let Args { listen, access_key, secret_key, delay_ms, rate, directory } = Args::parse();
    let mut service = S3ServiceBuilder::new(s3s_fs::FileSystem::new(&directory).expect("the directory exists"));
    service.set_auth(SimpleAuth::from_single(access_key, secret_key));
    let service = service.build();
    let listener = TcpListener::bind(listen).await?;
    println!("listening");
    loop {
        let (stream, _) = listener.accept().await?;
        let _ = stream.set_nodelay(true);
        let (service, directory) = (service.clone(), directory.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let file = (request.method() == Method::GET).then(|| directory.join(&request.uri().path()[1..]));
            let response = Service::call(&service, request);
            async move {
                if delay_ms > 0 {
                    sleep(Duration::from_millis(delay_ms)).await;
                }
                response.await.map(|mut response| {
                    if let Some(body) = file.and_then(|file| read_in_large_pieces(&file, &response)) {
                        *response.body_mut() = body;
                    }
                    response.map(|body| paced(body, rate))
                })
            }
        });
        tokio::spawn(async move {
            let _ = auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

/// The body of a successful read of a large object. s3s-fs reads 4 KiB at a time, which would be the limit of every benchmark.
fn read_in_large_pieces(path: &Path, response: &Response<s3s::Body>) -> Option<s3s::Body> {
    const PIECE_BYTES: usize = 256 * 1024;
    let header = |name| response.headers().get(name)?.to_str().ok();
    let length: u64 = header(CONTENT_LENGTH)?.parse().ok()?;
    if !response.status().is_success() || length < PIECE_BYTES as u64 || !path.is_file() {
        return None;
    }
    let start: u64 = header(CONTENT_RANGE).map_or(Some(0), |range| range.split([' ', '-']).nth(1)?.parse().ok())?;
    let file = File::open(path).ok()?;
    let pieces = (0..length).step_by(PIECE_BYTES).map(move |at| {
        let mut piece = vec![0; PIECE_BYTES.min((length - at) as usize)];
        file.read_exact_at(&mut piece, start + at).map(|()| Frame::data(Bytes::from(piece)))
    });
    Some(s3s::Body::http_body_unsync(StreamBody::new(futures::stream::iter(pieces))))
}

fn paced(body: s3s::Body, rate: Option<f64>) -> s3s::Body {
    let Some(rate) = rate else { return body };
    let mut due = Instant::now();
    s3s::Body::http_body_unsync(StreamBody::new(body.and_then(move |piece| {
        // A reader that has paused gets no burst.
        due = due.max(Instant::now() - Duration::from_millis(10)) + Duration::from_secs_f64(piece.len() as f64 / rate);
        sleep_until(due).map(|()| Ok(Frame::data(piece)))
    })))
}
