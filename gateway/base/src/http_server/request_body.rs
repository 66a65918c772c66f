//! Reads request bodies completely, with limits on size and time.

use std::pin::pin;

use axum::body::Body;
use bytes::Bytes;
use futures::future::poll_immediate;
use http_body_util::BodyExt as _;
use roadstead_proto::limits;

use crate::limits::buffer_memory::Buffer;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyError {
    /// The body is longer than its limit, which is usually [`limits::API_BODY_MAX`].
    TooLarge,
    /// The body broke off, or took longer than `limits::REQUEST_BODY_TIMEOUT`.
    Broken,
    /// There is no memory left for request bodies, or too many requests are already waiting for their body.
    Busy,
}

/// Reads the body of a request to the management API or the token endpoint.
pub async fn read(body: Body, buffer: Buffer) -> Result<Bytes, BodyError> {
    let (pending, owner) = buffer.pending();
    let mut reading = pin!(read_all(body, buffer));

    // Most bodies arrive together with their headers. These do not count against the limit on requests that wait for a
    // body.
    if let Some(read) = poll_immediate(&mut reading).await {
        return read;
    }

    let _slot = pending.try_take(&owner).ok_or(BodyError::Busy)?;
    tokio::time::timeout(limits::REQUEST_BODY_TIMEOUT, reading).await.unwrap_or(Err(BodyError::Broken))
}

/// Reads a body of up to `max` bytes outside the shared memory budget. The caller must limit how many it reads at once.
///
/// A longer body is discarded up to [`limits::TRANSACTION_BODY_MAX`], because most clients read the response only after
/// they have sent all of it.
pub async fn read_large(mut body: Body, max: usize) -> Result<Bytes, BodyError> {
    let reading = async {
        let (mut bytes, mut length) = (Vec::new(), 0);
        while length <= limits::TRANSACTION_BODY_MAX
            && let Some(frame) = body.frame().await
        {
            let Ok(data) = frame.map_err(|_| BodyError::Broken)?.into_data() else { continue };
            length += data.len();
            if length <= max {
                bytes.extend_from_slice(&data);
            }
        }
        if length <= max { Ok(bytes.into()) } else { Err(BodyError::TooLarge) }
    };
    tokio::time::timeout(limits::REQUEST_BODY_TIMEOUT, reading).await.unwrap_or(Err(BodyError::Broken))
}

/// Reads a body of any size without keeping it, until it ends or stalls. A client that is still sending may otherwise see a
/// broken connection instead of the response.
pub async fn discard(mut body: Body) {
    while let Ok(Some(Ok(_))) = tokio::time::timeout(limits::REQUEST_BODY_TIMEOUT, body.frame()).await {}
}

async fn read_all(mut body: Body, mut buffer: Buffer) -> Result<Bytes, BodyError> {
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| BodyError::Broken)?.into_data() else { continue };
        if buffer.len() + data.len() > limits::API_BODY_MAX {
            return Err(BodyError::TooLarge);
        }
        buffer.push(&data).map_err(|_| BodyError::Busy)?;
    }
    Ok(buffer.into_bytes())
}
