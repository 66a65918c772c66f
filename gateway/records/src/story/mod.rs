//! The stories of requests that failed, were slow or met a fault.
//!
//! A story lists the steps of one request and names its cause. The steps are collected in a task-local trace (`roadstead_proto::trace`), so that
//! no signature has to carry it. When the request ends they become a story if it needs one, and events of its span if that is
//! exported. The cause comes from the error that the client got, and not from the steps: a request that has joined another one has
//! the error, but not the steps.
//!
//! Stories are stored in the metadata and not in the audit log, because every gateway of every region has to find one a second
//! later, also after its own gateway has ended. They have a fixed space, and each gateway a fixed rate of writes, so that failing
//! clients cannot overload the nodes.

mod slow_or_failed_requests;
mod store;

pub use slow_or_failed_requests::{RunningStory, StoryRequest, trace_parent};
pub use store::StoryLog;
