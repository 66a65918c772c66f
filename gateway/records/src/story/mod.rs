//! Diagnostic records (*stories*) of requests that failed, were slow, or succeeded despite an error along the way.
//!
//! A story lists the steps of one request and names its cause. The steps are collected in a task-local trace
//! (`roadstead_proto::trace`), so that no function needs a parameter for it. When the request ends, the steps become a
//! story if the request had a problem. They also become events of the request's span, if the span is exported. The
//! cause comes from the error that the client got, and not from the steps: a request that has joined another one has
//! the error, but not the steps.
//!
//! Stories are stored in the metadata and not in the audit log, because every gateway of every region has to find a
//! story a second later, even if the gateway that wrote it has stopped. Stories have a fixed space, and each gateway a
//! fixed rate of writes, so that failing clients cannot overload the nodes.

mod failed_request;
mod recorder;
mod store;

pub use recorder::{RunningStory, StoryRequest, trace_parent};
pub use store::StoryLog;
