//! The trace of one request in one process: its steps (sentences that explain a failed pull), and its spans if traces
//! are exported.
//!
//! The trace is a task-local value, so that functions need no parameter for it. Outside a trace, recording a step or a
//! span costs only one lookup. Work that continues in another task must be wrapped in [`carried`].
//!
//! If a trace is not sampled, its spans are buffered until the request ends, and are exported only if it has failed.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::futures::TaskLocalFuture;

use crate::records::story::Step;

/// The name of the HTTP header, and of the gRPC metadata key, that carries a [`TraceContext`].
pub const TRACEPARENT: &str = "traceparent";

/// The most diagnostic messages ("steps") that are kept for one request. A download may be resumed hundreds of times,
/// so beyond this limit the messages in the middle are dropped.
const STEPS_MAX: usize = 24;
/// Most spans that an unsampled trace buffers until its request ends.
const WAITING_SPANS_MAX: usize = 64;

static EXPORTER: OnceLock<Arc<dyn Exporter>> = OnceLock::new();

tokio::task_local! {
    static CURRENT: Option<Scope>;
}

/// Where spans go, and which traces are sampled.
pub trait Exporter: Send + Sync {
    /// Generates a trace id, which must not be zero.
    fn new_trace_id(&self) -> u128;
    /// Generates a span id, which must not be zero.
    fn new_span_id(&self) -> u64;
    fn is_sampled(&self, trace: u128, parent: Option<TraceContext>) -> bool;
    /// Exports a finished span. Must not block.
    fn export(&self, span: SpanRecord);
}

/// Sets the exporter of this process. Later calls do nothing.
pub fn export_to(exporter: Arc<dyn Exporter>) {
    let _ = EXPORTER.set(exporter);
}

/// The content of a `traceparent` header, which identifies a span to other processes (W3C Trace Context, section 3.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext {
    pub trace: u128,
    pub span: u64,
    pub is_sampled: bool,
}

/// The text is no valid `traceparent`, and has to be ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidTraceContext;

impl FromStr for TraceContext {
    type Err = InvalidTraceContext;

    fn from_str(text: &str) -> Result<Self, InvalidTraceContext> {
        let mut parts = text.split('-');
        let mut number = |digits: usize| {
            let is_hex = |part: &&str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            let part = parts.next().filter(|part| part.len() == digits).filter(is_hex);
            part.and_then(|part| u128::from_str_radix(part, 16).ok()).ok_or(InvalidTraceContext)
        };
        let [version, trace, span, flags] = [number(2)?, number(32)?, number(16)?, number(2)?];

        // Versions after 0 may append further fields to the header, which are ignored.
        let is_valid = version != 0xff && trace != 0 && span != 0 && (version > 0 || parts.next().is_none());
        if !is_valid {
            return Err(InvalidTraceContext);
        }

        Ok(Self { trace, span: span as u64, is_sampled: flags & 1 == 1 })
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-0{}", self.trace, self.span, u8::from(self.is_sampled))
    }
}

/// When a trace is exported at the end of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExportWhen {
    /// The trace is exported only if it is sampled.
    Sampled,
    /// The trace is exported even if it is not sampled, for example because the request failed or was slow.
    Always,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpanKind {
    Server,
    Client,
    Internal,
}

/// The value of an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Text(String),
    Number(u64),
}

/// A span with all the data that is exported.
#[derive(Debug, Clone)]
pub struct SpanRecord {
    pub context: TraceContext,
    pub parent: Option<u64>,
    pub kind: SpanKind,
    pub name: String,
    pub began: Instant,
    pub duration: Duration,
    /// The keys follow OpenTelemetry's semantic conventions.
    pub attributes: Vec<(&'static str, Value)>,
    /// The type of the error, if the span has failed.
    pub error: Option<&'static str>,
    /// The diagnostic messages that describe what happened during the request. Only the root span has any.
    pub steps: Vec<Step>,
}

/// The trace of one request. Clones share it.
#[derive(Debug, Clone)]
pub struct Trace(Arc<SharedTrace>);

#[derive(Debug)]
struct SharedTrace {
    began: Instant,
    /// The context of the request's root span, and the id of the caller's span if there is one. `None` if no exporter
    /// is set.
    root: Option<(TraceContext, Option<u64>)>,
    state: Mutex<TraceState>,
}

#[derive(Debug, Default)]
struct TraceState {
    steps: Vec<Step>,
    waiting: Vec<SpanRecord>,
    /// Whether spans are exported. `None` while that depends on the outcome of the request.
    is_exported: Option<bool>,
}

/// The task-local value that connects running work to the trace of its request.
#[derive(Debug, Clone)]
pub struct Scope {
    trace: Trace,
    /// Whether this work may add diagnostic messages to the request's record. False for background work that the
    /// request does not wait for.
    has_steps: bool,
}

impl Trace {
    /// Starts the trace of a client's request, if an exporter is set and its sampler selects the request. `parent`
    /// supplies the client's `traceparent`, and is not called without an exporter.
    pub fn if_sampled(began: Instant, parent: impl FnOnce() -> Option<TraceContext>) -> Option<Self> {
        let exporter = EXPORTER.get()?;
        let parent = parent();
        let trace = match parent {
            Some(parent) => parent.trace,
            None => exporter.new_trace_id(),
        };

        let is_sampled = exporter.is_sampled(trace, parent);
        if !is_sampled {
            return None;
        }
        Some(Self::new(began, || (trace, parent, is_sampled)))
    }

    /// Starts the trace of a client's request that was not selected for sampling. Such a trace can still be exported at
    /// its end, for example if the request fails.
    pub fn unsampled(began: Instant, parent: impl FnOnce() -> Option<TraceContext>) -> Self {
        Self::new(began, || {
            let parent = parent();
            let trace = match parent {
                Some(parent) => parent.trace,
                None => EXPORTER.get().map_or(0, |exporter| exporter.new_trace_id()),
            };
            let is_sampled = false;
            (trace, parent, is_sampled)
        })
    }

    /// Continues the trace of a call from another process of the cluster, with the caller's sampling decision. `None`
    /// if no exporter is set.
    pub fn of_call(parent: TraceContext) -> Option<Self> {
        EXPORTER.get().map(|_| Self::new(Instant::now(), || (parent.trace, Some(parent), parent.is_sampled)))
    }

    fn new(began: Instant, ids: impl FnOnce() -> (u128, Option<TraceContext>, bool)) -> Self {
        let root = EXPORTER.get().map(|exporter| {
            let (trace, parent, is_sampled) = ids();
            (TraceContext { trace, span: exporter.new_span_id(), is_sampled }, parent.map(|parent| parent.span))
        });
        let is_sampled = root.is_some_and(|(context, _)| context.is_sampled);
        let state = TraceState { is_exported: is_sampled.then_some(true), ..Default::default() };
        Self(Arc::new(SharedTrace { began, root, state: Mutex::new(state) }))
    }

    /// The time since the request arrived.
    pub fn elapsed(&self) -> Duration {
        self.0.began.elapsed()
    }

    /// The id of the trace. `None` without an exporter.
    pub fn id(&self) -> Option<u128> {
        self.0.root.map(|(context, _)| context.trace)
    }

    /// Runs `work` within this trace.
    pub fn run<F: Future>(&self, work: F) -> TaskLocalFuture<Option<Scope>, F> {
        CURRENT.scope(Some(Scope { trace: self.clone(), has_steps: true }), work)
    }

    /// Runs the synchronous function `work` within this trace.
    pub fn call<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(Some(Scope { trace: self.clone(), has_steps: true }), work)
    }

    /// Removes and returns the diagnostic messages that were recorded for the request so far.
    pub fn take_steps(&self) -> Vec<Step> {
        std::mem::take(&mut self.0.state.lock().steps)
    }

    /// A copy of the steps so far.
    pub fn steps(&self) -> Vec<Step> {
        self.0.state.lock().steps.clone()
    }

    /// Adds a step that has just happened. If there are too many, one from the middle is dropped.
    pub fn add_step(&self, step: Step) {
        let step = Step { after: self.elapsed(), ..step };
        let steps = &mut self.0.state.lock().steps;
        if steps.len() == STEPS_MAX {
            steps.remove(STEPS_MAX / 2);
        }
        steps.push(step);
    }

    /// Ends the request. If the trace is exported, returns the span of the whole request.
    pub fn end(&self, export: ExportWhen, name: impl FnOnce() -> String) -> Span {
        let Some((context, parent)) = self.0.root else { return Span(None) };

        let is_exported = export == ExportWhen::Always || context.is_sampled;
        let waiting = {
            let mut state = self.0.state.lock();
            state.is_exported = Some(is_exported);
            std::mem::take(&mut state.waiting)
        };
        if !is_exported {
            return Span(None);
        }

        for span in waiting {
            self.add(span);
        }
        Span::of(self.clone(), context, parent, SpanKind::Server, name(), self.0.began)
    }

    fn add(&self, span: SpanRecord) {
        let mut state = self.0.state.lock();
        match (state.is_exported, EXPORTER.get()) {
            (Some(true), Some(exporter)) => {
                drop(state);
                exporter.export(span);
            }
            (None, _) if state.waiting.len() < WAITING_SPANS_MAX => state.waiting.push(span),
            _ => {}
        }
    }
}

fn current() -> Option<Scope> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Records a diagnostic message for the current request. Does nothing outside a request, or in background work.
pub fn step(step: impl FnOnce() -> Step) {
    let Some(Scope { trace, has_steps: true }) = current() else { return };
    trace.add_step(step());
}

/// Wraps a future that will run in another task, so that it stays in the trace of the current request.
pub fn carried<F: Future>(work: F) -> TaskLocalFuture<Option<Scope>, F> {
    CURRENT.scope(current(), work)
}

/// Wraps a future that the current request starts but does not wait for. The future adds spans to the request's trace,
/// but no diagnostic messages to its record.
pub fn in_background<F: Future>(work: F) -> TaskLocalFuture<Option<Scope>, F> {
    let scope = current().filter(|scope| scope.trace.id().is_some());
    CURRENT.scope(scope.map(|scope| Scope { has_steps: false, ..scope }), work)
}

/// A running span. Call [`Span::end`] to set its result. A span that is dropped without that call ends as failed.
#[derive(Debug, Default)]
#[must_use]
pub struct Span(Option<Box<(Trace, SpanRecord)>>);

impl Span {
    /// Begins a span of the current request. It does nothing without a request or an exporter.
    pub fn begin(kind: SpanKind, name: impl FnOnce() -> String) -> Self {
        let Some(exporter) = EXPORTER.get() else { return Self(None) };
        let Some(Scope { trace, .. }) = current() else { return Self(None) };
        let Some((root, _)) = trace.0.root else { return Self(None) };

        let context = TraceContext { span: exporter.new_span_id(), ..root };
        Self::of(trace, context, Some(root.span), kind, name(), Instant::now())
    }

    fn of(
        trace: Trace,
        context: TraceContext,
        parent: Option<u64>,
        kind: SpanKind,
        name: String,
        began: Instant,
    ) -> Self {
        let record = SpanRecord {
            context,
            parent,
            kind,
            name,
            began,
            duration: Duration::ZERO,
            attributes: Vec::new(),
            error: Some("_OTHER"),
            steps: Vec::new(),
        };
        Self(Some(Box::new((trace, record))))
    }

    /// The context to send to another process, so that it can continue the trace.
    pub fn context(&self) -> Option<TraceContext> {
        let (_, record) = self.0.as_deref()?;
        Some(record.context)
    }

    /// Sets an attribute of the span to a text.
    pub fn text(&mut self, name: &'static str, value: impl fmt::Display) {
        if let Some((_, record)) = self.0.as_deref_mut() {
            record.attributes.push((name, Value::Text(value.to_string())));
        }
    }

    /// Sets an attribute of the span to a number.
    pub fn number(&mut self, name: &'static str, value: impl Into<u64>) {
        if let Some((_, record)) = self.0.as_deref_mut() {
            record.attributes.push((name, Value::Number(value.into())));
        }
    }

    pub fn steps(&mut self, steps: &[Step]) {
        if let Some((_, record)) = self.0.as_deref_mut() {
            record.steps = steps.to_vec();
        }
    }

    /// Ends the span, with the type of its error if it has failed.
    pub fn end(mut self, error: Option<&'static str>) {
        if let Some((_, record)) = self.0.as_deref_mut() {
            record.error = error;
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some((trace, record)) = self.0.take().map(|running| *running) {
            trace.add(SpanRecord { duration: record.began.elapsed(), ..record });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::story::StepKind;

    #[test]
    fn only_a_valid_traceparent_is_accepted() {
        const VALID: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let context: TraceContext = VALID.parse().unwrap();
        assert_eq!((context.span, context.is_sampled, &*context.to_string()), (0x00f0_67aa_0ba9_02b7, true, VALID));
        assert_eq!(format!("01{}-more", &VALID[2..]).parse(), Ok(context), "a later version");
        assert_eq!(VALID.replace("-01", "-02").parse(), Ok(TraceContext { is_sampled: false, ..context }));
        for invalid in [
            format!("{VALID}-more"),
            format!("ff{}", &VALID[2..]),
            VALID.to_uppercase(),
            VALID.replace("00f067aa0ba902b7", &"0".repeat(16)),
            VALID.replace("-4b", "-+b"),
            VALID[..52].to_owned(),
        ] {
            assert_eq!(invalid.parse::<TraceContext>(), Err(InvalidTraceContext), "{invalid}");
        }
    }

    #[tokio::test]
    async fn a_request_has_its_first_and_last_steps_and_none_of_its_background() {
        let trace = Trace::unsampled(Instant::now(), || None);
        let work = async {
            tokio::spawn(carried(async {
                for n in 0..100 {
                    step(|| Step::new(StepKind::Fetch, n.to_string()));
                }
            }))
            .await
            .unwrap();
            tokio::spawn(in_background(async { step(|| Step::new(StepKind::Fetch, "background")) })).await.unwrap();
        };
        trace.run(work).await;
        let steps: Vec<u32> = trace.take_steps().iter().map(|step| step.text.parse().unwrap()).collect();
        assert_eq!(steps, (0..12).chain(88..100).collect::<Vec<_>>());
    }
}
