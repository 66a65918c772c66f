//! The promises. Each quotes the documentation, and has a function that tells whether it was kept.

mod availability;
mod case;
mod safety;
mod upstream_requests;

use std::time::Duration;

use self::case::Case;
use crate::history::{Answer, History};
use crate::origin;
use crate::plan::Change;

struct Promise<F> {
    name: &'static str,
    /// From `docs/reference/cache.md`. " … " separates passages.
    quote: &'static str,
    /// Returns whether the promise was kept, or `None` if it does not apply.
    check: F,
}

type AnswerPromise = Promise<fn(&Case<'_>) -> Option<bool>>;

const NAMES: &str = "With neither a prefix nor a host | `org/app` | The upstreams for Docker Hub … \
                     With a prefix but no host | `ci/org/app` | All upstreams that are not `host_only` … \
                     Rules, `owns` and group boundaries apply however the name is written.";
const HOSTS: &str = "With a host, in the name or in `?ns=` … The upstreams for that host";

const RULES: &str = "Rules apply to all registries in their group … \
                     Rules that deny or replace a name are applied first, then pins, and then cooldowns and checks.";
const WARNINGS: &str = "Before its `from` date, a rule only warns";

/// Describes the first violation of each promise. `tolerance` is added to all promised times: it is how long the work of
/// a gateway may take, and a change until it has reached all gateways.
pub fn judge(history: &History, tolerance: Duration) -> Vec<String> {
    let tolerance = tolerance.as_secs_f64();
    let answers = history.answers.iter().filter(|answer| !is_lost_in_restart(history, answer));
    let cases: Vec<Vec<Case<'_>>> = answers.map(|answer| Case::all(history, answer, tolerance)).collect();
    let mut violations = Vec::new();
    for Promise { name, quote, check } in safety::PROMISES.iter().chain(availability::PROMISES) {
        let broken = cases.iter().find(|cases| cases.iter().all(|case| check(case) == Some(false)));
        violations.extend(broken.map(|cases| format!("{name}: {}\n  \"{quote}\"", cases[0].answer)));
    }
    for Promise { name, quote, check } in upstream_requests::PROMISES {
        let broken = history.statements.iter().find(|statement| check(history, statement, tolerance) == Some(false));
        violations.extend(broken.map(|statement| format!("{name}: {statement}\n  \"{quote}\"")));
    }
    for (name, quote, check) in origin::PROMISES {
        let broken = history.visits.iter().enumerate().find(|&(at, visit)| {
            let (earlier, statements) = (&history.visits[..at], &history.statements);
            !check(&origin::Evidence { visit, earlier, statements, tolerance })
        });
        violations.extend(broken.map(|(_, visit)| format!("{name}: {visit}\n  \"{quote}\"")));
    }
    let not_meant = history.named_pulls.iter().find(|pull| !pull.is_meant());
    violations.extend(not_meant.map(|pull| format!("names: {pull}\n  \"{NAMES}\"")));
    let astray = history.named_pulls.iter().find(|pull| !pull.has_reached_its_host());
    violations.extend(astray.map(|pull| format!("hosts: {pull}\n  \"{HOSTS}\"")));
    let wrong = history.ruled_pulls.iter().find(|pull| !pull.is_as_promised(tolerance));
    violations.extend(wrong.map(|pull| format!("rules: {pull}\n  \"{RULES}\"")));
    let silent = history.ruled_pulls.iter().find(|pull| !pull.is_warned(tolerance));
    violations.extend(silent.map(|pull| format!("warnings: {pull}\n  \"{WARNINGS}\"")));
    violations
}

/// Whether the request came while its gateway was not ready. A load balancer would have sent it to the other one.
fn is_lost_in_restart(history: &History, answer: &Answer) -> bool {
    let mut restarts = history.steps.iter().filter(|step| step.change == Change::Restart(answer.question.gateway));
    matches!(answer.status, 0 | 503) && restarts.any(|step| step.began <= answer.ended && answer.began <= step.ended)
}

/// Ends a check if its promise does not apply.
fn only_if(condition: bool) -> Option<()> {
    condition.then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_promise_is_in_the_documentation() {
        let pages = [
            include_str!("../../../../docs/reference/cache.md"),
            include_str!("../../../../docs/reference/names.md"),
            include_str!("../../../../docs/reference/rules.md"),
        ];
        let text = pages.concat().split_whitespace().collect::<Vec<_>>().join(" ");
        let of_answers = safety::PROMISES.iter().chain(availability::PROMISES).map(|promise| promise.quote);
        let quotes = of_answers
            .chain(upstream_requests::PROMISES.iter().map(|promise| promise.quote))
            .chain(origin::PROMISES.map(|(_, quote, _)| quote))
            .chain([NAMES, HOSTS, RULES, WARNINGS]);
        let missing: Vec<_> = quotes.flat_map(|quote| quote.split(" … ")).filter(|part| !text.contains(part)).collect();
        assert!(missing.is_empty(), "change the model together with the documentation: {missing:#?}");
    }
}
