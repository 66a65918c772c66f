//! Summarises the recorded steps of a failed or slow pull. The steps are grouped by topic, such as access, routing or
//! fetch. Each group is called a stage, and has a result and its reasons. Does no I/O.

use roadstead_api::Stage;
use roadstead_proto::records::story::{Step, StepKind, Story};
use roadstead_proto::text::sentence;
use roadstead_proto::time::millis;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Topic {
    Access,
    Routing,
    Cache,
    Fetch,
    Response,
}

impl Topic {
    fn of(step: &Step) -> Self {
        match step.kind {
            StepKind::Access => Self::Access,
            StepKind::Routing => Self::Routing,
            StepKind::Cache | StepKind::CacheMiss => Self::Cache,
            StepKind::UpstreamRequest | StepKind::Fetch | StepKind::NoAccess => Self::Fetch,
            StepKind::Response => Self::Response,
        }
    }
}

/// Summarises the record of a failed or slow pull (`story`). Returns one summary (`Stage`) per topic, such as access or
/// routing, in chronological order. `story` must contain only details that the API's caller may read.
pub(super) fn outline(story: &Story) -> Vec<Stage> {
    let about = |topic| story.steps.iter().filter(|step| Topic::of(step) == topic).collect::<Vec<_>>();
    let topics = [Topic::Access, Topic::Routing, Topic::Cache, Topic::Fetch, Topic::Response];
    let mut results: Vec<_> =
        topics.into_iter().filter_map(|topic| Some((topic, result(story, topic, &about(topic))?))).collect();
    results.sort_by_key(|(_, result)| story.steps.iter().rposition(|step| step == *result));

    // Upstreams are selected only after a pull is authorised. If the record has routing steps but no step about access,
    // access was therefore granted.
    let has_access = about(Topic::Access).is_empty() && !about(Topic::Routing).is_empty();
    let stages = results.into_iter().map(|(topic, result)| stage(story, result, &about(topic)));
    has_access.then(|| access(story)).into_iter().chain(stages).collect()
}

fn access(story: &Story) -> Stage {
    let reason = if story.has_token() { "Its token is valid." } else { "No token is required." };
    let fact = "The client may use the registry".to_owned();
    Stage { after_ms: 0, fact, reasons: vec![reason.to_owned()], cause: None }
}

/// Picks the headline for one topic of a recorded pull, from that topic's steps in `all`. This is the step whose text
/// equals `story.summary`, if there is one. Otherwise it is the last step for `Topic::Fetch`, and the first step for
/// any other topic.
fn result<'a>(story: &Story, topic: Topic, all: &[&'a Step]) -> Option<&'a Step> {
    let usual = if topic == Topic::Fetch { all.last() } else { all.first() };
    all.iter().rfind(|step| step.text == story.summary).or(usual).copied()
}

fn stage(story: &Story, result: &Step, all: &[&Step]) -> Stage {
    let text = result.text.as_str();
    let end = [": ", "; ", ". "].into_iter().filter_map(|separator| text.find(separator)).min();
    let (fact, rest) = match end {
        Some(end) => (&text[..end], Some(&text[end + 2..])),
        None => (text, None),
    };

    let mut reasons: Vec<String> = rest.into_iter().chain(new_detail(result)).map(sentence).collect();
    let repeats_result = |step: &Step| step.text.ends_with(rest.unwrap_or(text));
    for step in all.iter().filter(|step| step.kind != StepKind::UpstreamRequest && !repeats_result(step)) {
        for reason in [step.text.as_str()].into_iter().chain(new_detail(step)).map(sentence) {
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }
    }
    if reasons.is_empty() {
        reasons.extend(usual_reason(story, result).map(str::to_owned));
    }

    Stage {
        after_ms: millis(result.after),
        fact: fact.trim_end_matches('.').to_owned(),
        reasons,
        cause: result.cause.map(Into::into),
    }
}

/// Returns the `detail` text of a step, unless the step's main text already contains it. The first word of the detail
/// is ignored in this comparison, because the main text often has it in another grammatical form.
pub(super) fn new_detail(step: &Step) -> Option<&str> {
    let detail = step.detail.as_deref()?;
    let without_first_word = detail.split_once(' ').map_or(detail, |(_, rest)| rest);
    if step.text.contains(without_first_word) { None } else { Some(detail) }
}

fn usual_reason(story: &Story, step: &Step) -> Option<&'static str> {
    if step.kind == StepKind::CacheMiss {
        return Some("It has not been pulled before, or has since been deleted from the cache.");
    }

    match (Topic::of(step), story.status) {
        (Topic::Response, 429 | 500..) => Some("This is not a 404, because the image may exist."),
        _ => None,
    }
}
