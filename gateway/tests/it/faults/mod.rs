//! Upstream, storage and client faults. Each case states what the client gets, whether the content is stored, and how
//! many requests reach the upstream. Unless it says otherwise, it pulls a layer of 9 MB into a directory.
//!
//! Every case also checks recovery. It removes the fault and advances the clock, after which the same gateway must
//! serve the complete content. No task or temporary file may remain after a drain, and a restarted gateway must serve
//! the content too.
//!
//! Faults that affect this layer are tested a second time with a bucket, a disk tier, and an upstream that is slow
//! enough for the download to switch to parallel ranges. Only the number of requests may differ.

mod blobs;
mod bodies;
mod clients;
mod manifests;
mod runner;
mod storage;
mod tokens;

/// Creates one test for each case.
macro_rules! cases {
    ($($name:ident => $case:expr,)+) => {
        $(
            #[tokio::test]
            async fn $name() {
                $case.play().await;
            }
        )+
    };
}
pub(crate) use cases;
