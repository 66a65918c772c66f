//! Pages that grow while long work runs. The API answers line by line, and the page is sent in the same way, so it needs no script.

use std::convert::Infallible;

use axum::body::{Body, BodyDataStream};
use axum::response::Response;
use futures::{Stream, StreamExt as _, stream};
use http::HeaderValue;
use serde::de::DeserializeOwned;

use crate::error::{PageError, Result};

/// Where a page grows. Values cannot contain it, because they are escaped.
const MARK: &str = "<!--progress-->";

/// An answer of the API with one JSON object on each line. The work runs only while it is read.
pub struct Lines {
    body: BodyDataStream,
    buffer: Vec<u8>,
}

impl Lines {
    pub fn new(answer: Response) -> Self {
        Self { body: answer.into_body().into_data_stream(), buffer: Vec::new() }
    }

    pub async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return serde_json::from_slice(self.buffer.drain(..=end).as_slice()).ok();
            }
            self.buffer.extend(self.body.next().await?.ok()?);
        }
    }
}

/// Sends the parts in place of the page's [`MARK`], each as soon as it is known.
pub async fn growing(page: Response, parts: impl Stream<Item = String> + Send + 'static) -> Result {
    let (mut head, page) = page.into_parts();
    let page = axum::body::to_bytes(page, usize::MAX).await.map_err(PageError::internal)?;
    let page = String::from_utf8_lossy(&page);
    let (before, after) = page.split_once(MARK).ok_or_else(|| PageError::internal("the page has no place to grow"))?;
    let parts = stream::iter([before.to_owned()]).chain(parts).chain(stream::iter([after.to_owned()]));
    // nginx would hold the parts back.
    head.headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(Response::from_parts(head, Body::from_stream(parts.map(Ok::<_, Infallible>))))
}
