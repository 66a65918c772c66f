//! Decides when to start the diagnostic record (*story*) of a pull, which `roadstead why` shows if the pull fails or is
//! slow. A pull that is answered from memory gets no such record, unless its trace is sampled.

use std::sync::Arc;
use std::time::Instant;

use http::header::AUTHORIZATION;
use roadstead_access::authentication::Principal;
use roadstead_access::authentication::challenge::ChallengeReason;
use roadstead_access::authentication::outdated_secrets::RejectedToken;
use roadstead_access::authorization::{Candidates, ImageRequest};
use roadstead_cache::fetch::error::FetchError;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::records::story::{Step, StepKind};
use roadstead_proto::text::sentence;
use roadstead_proto::trace::Trace;
use roadstead_records::story::{RunningStory, StoryLog, StoryRequest, trace_parent};

use super::error::{Hint, PullError};
use super::may_fall_back;
use super::not_found_hint::not_found_step;
use super::request::{RequestHead, has_jwt};
use super::route::Pull;

pub(super) struct PullStory<'a> {
    log: &'a Arc<StoryLog>,
    pull: &'a Pull,
    registry: Option<RegistryId>,
    request: RequestHead<'a>,
    began: Instant,
    running: Option<Box<RunningStory>>,
}

impl<'a> PullStory<'a> {
    pub(super) fn new(
        log: &'a Arc<StoryLog>,
        pull: &'a Pull,
        registry: Option<RegistryId>,
        request: RequestHead<'a>,
        began: Instant,
    ) -> Self {
        let mut story = Self { log, pull, registry, request, began, running: None };
        story.running = Trace::if_sampled(began, || trace_parent(request.head)).map(|trace| story.begin(trace));
        story
    }

    fn begin(&self, trace: Trace) -> Box<RunningStory> {
        let request = StoryRequest {
            id: self.request.id.clone(),
            client: self.request.client,
            operation: self.pull.operation.label(),
            registry: self.registry,
            image: Some(ImageRequest { reference: self.pull.operation.reference(), ..self.pull.image_request() }),
            may_fall_back: may_fall_back(self.pull, &self.request.head.headers),
        };
        RunningStory::new(self.log, trace, request, self.request.head)
    }

    fn running(&mut self) -> &mut RunningStory {
        let running = match self.running.take() {
            Some(running) => running,
            None => self.begin(Trace::unsampled(self.began, || trace_parent(self.request.head))),
        };
        self.running.insert(running)
    }

    pub(super) fn answered_from_memory(&mut self, candidates: &Candidates) {
        if let Some(running) = &mut self.running {
            running.candidates = Some(candidates.clone());
        }
    }

    /// Starts recording a pull that cannot be answered from memory. Returns the trace that collects its steps.
    pub(super) fn waits(&mut self, principal: &Principal, candidates: &Candidates) -> Trace {
        let running = self.running();
        running.principal = Some(principal.clone());
        running.candidates = Some(candidates.clone());
        running.trace().clone()
    }

    pub(super) fn fail(&mut self, error: &PullError) {
        if let PullError::SignIn { job_without_rule: Some(job), .. } = error {
            return self.running().reject_job(job);
        }

        let head = self.request.head;
        // Two kinds of 401 are part of a normal pull, and are not recorded as failures: the challenge to a request
        // without credentials, and the refusal of a JWT, after which the client fetches a new one.
        if let PullError::SignIn { reason, .. } = error {
            let is_challenge = !head.headers.contains_key(AUTHORIZATION);
            let is_refused_jwt = *reason == ChallengeReason::Invalid && has_jwt(head);
            if is_challenge || is_refused_jwt {
                return;
            }
        }

        let running = self.running();
        let PullError::Fetch { error: FetchError::NotFound, content, hints, .. } = error else {
            return running.fail(error.step());
        };

        for hint in hints {
            match hint {
                Hint::SkippedUpstream(text) => running.trace().add_step(Step::new(StepKind::Routing, sentence(text))),
                Hint::Listed => running.is_listed = true,
                Hint::Correction(_) | Hint::MayBePrivate | Hint::AccessDenied => {}
            }
        }
        let step = not_found_step(*content, hints, &running.trace().steps());
        running.fail(step);
    }

    pub(super) fn reject(&mut self, token: &RejectedToken) {
        self.running().reject(token);
    }

    /// Returns the pull's diagnostic record if one was started, so that the caller can continue it while the response is
    /// sent.
    pub(super) fn end(self, principal: Option<&Principal>) -> Option<Box<RunningStory>> {
        let mut running = self.running?;
        if running.principal.is_none() {
            running.principal = principal.cloned();
        }
        Some(running)
    }
}
