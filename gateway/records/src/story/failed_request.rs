//! The story of a failed request, on its way through the queue of the audit log. There it meets the served requests of
//! its pull, in their order, and learns whether it is the one that has made the pull fail.

use std::fmt;
use std::sync::{Arc, OnceLock};

use roadstead_proto::records::story::Story;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::store::StoryLog;
use crate::audit::record::{Part, Problem};
use crate::pull_health::definition::Ending;

/// Stores its story when it is dropped, so that a full queue does not lose it.
pub(super) struct FailedRequest {
    log: Arc<StoryLog>,
    story: Option<Story>,
    ending: Ending,
    is_audited: bool,
    part: OnceLock<Part>,
    _running: TaskTrackerToken,
}

impl FailedRequest {
    pub(super) fn new(log: &Arc<StoryLog>, story: Story, ending: Ending, is_audited: bool) -> Self {
        log.pull_health.enter_backlog();
        Self {
            log: Arc::clone(log),
            story: Some(story),
            ending,
            is_audited,
            part: OnceLock::new(),
            _running: log.running.token(),
        }
    }
}

impl Problem for FailedRequest {
    fn is_audited(&self) -> bool {
        self.is_audited
    }

    fn set_part(&self, part: Part) {
        let _ = self.part.set(part);
    }
}

impl Drop for FailedRequest {
    fn drop(&mut self) {
        // A request that has found no room in the queue is left out of the alerts, as the served ones then are.
        let part = self.part.get().copied().unwrap_or(Part::Further);
        if let Some(story) = self.story.take().filter(|_| part != Part::Aftermath) {
            let is_failed_pull = part == Part::First;
            if is_failed_pull {
                self.log.pull_health.add_failure(&story, &self.ending);
            }
            self.log.add(Story { is_failed_pull, ..story });
        }
        self.log.pull_health.leave_backlog();
    }
}

impl fmt::Debug for FailedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FailedRequest").field("story", &self.story).finish_non_exhaustive()
    }
}
