//! Runs the checker on histories of correct registers and on corrupted copies, and compares it with a checker that
//! tries every order.

use std::time::Instant;

use proptest::prelude::*;

use super::check::*;
use super::operation::*;

/// One step of a correct execution: the operation, how long before and after it took effect it was called and returned,
/// and whether the client learnt its outcome.
#[derive(Clone, Debug)]
struct Step {
    before: Tick,
    after: Tick,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Write,
    Remove,
    Read,
    /// A write that took effect, but whose answer was lost.
    OutcomeLost,
    /// A write that never took effect, and whose refusal was lost.
    NeverExecuted,
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop_oneof![
        4 => Just(Kind::Write),
        1 => Just(Kind::Remove),
        6 => Just(Kind::Read),
        1 => Just(Kind::OutcomeLost),
        1 => Just(Kind::NeverExecuted),
    ];
    (0..60_u64, 0..60_u64, kind).prop_map(|(before, after, kind)| Step { before, after, kind })
}

/// The history that clients record when a register executes these steps in sequence, ten ticks apart. Every value is
/// new.
fn executed(steps: &[Step]) -> Vec<Operation<u64>> {
    let mut current = None;
    let mut operations = Vec::new();
    for (number, Step { before, after, kind }) in steps.iter().enumerate() {
        let client = u32::try_from(number).unwrap();
        let executed_at = 100 + 10 * number as u64;
        let value = Some(number as u64);
        if !matches!(kind, Kind::Read | Kind::NeverExecuted) {
            current = if *kind == Kind::Remove { None } else { value };
        }
        let (returned, action) = match kind {
            Kind::Write => (Some(executed_at + after), Action::Write(value)),
            Kind::Remove => (Some(executed_at + after), Action::Write(None)),
            Kind::Read => (Some(executed_at + after), Action::Read(current)),
            Kind::OutcomeLost | Kind::NeverExecuted => (None, Action::Write(value)),
        };
        operations.push(Operation { client, called: executed_at - before, returned, action });
    }
    operations
}

fn history_of_one_key(operations: &[Operation<u64>]) -> History<u8, u64> {
    let mut history = History::default();
    for operation in operations.iter().cloned() {
        history.push(0, operation);
    }
    history
}

fn is_linearizable(operations: &[Operation<u64>]) -> bool {
    check(&history_of_one_key(operations)).is_ok()
}

/// An operation that was called after all others had returned.
fn afterwards(operations: &[Operation<u64>], index: Tick, action: Action<u64>) -> Operation<u64> {
    let end = operations.iter().map(|operation| operation.returned.unwrap_or(operation.called)).max().unwrap_or(0);
    let called = end + 10 * index + 1;
    Operation { client: 999, called, returned: Some(called + 1), action }
}

/// Whether any order is valid, by trying all of them.
fn any_order_is_valid(operations: &[Operation<u64>], value: Option<u64>) -> bool {
    if operations.iter().all(|operation| operation.returned.is_none()) {
        return true;
    }
    (0..operations.len()).any(|index| {
        let mut rest = operations.to_vec();
        let operation = rest.remove(index);
        let can_be_first = rest.iter().all(|other| other.returned.is_none_or(|returned| returned >= operation.called));
        can_be_first
            && match operation.action {
                Action::Write(value) => any_order_is_valid(&rest, value),
                Action::Read(seen) => seen == value && any_order_is_valid(&rest, value),
            }
    })
}

/// Few distinct values at times that often coincide: most such histories are not linearizable.
fn any_operation() -> impl Strategy<Value = Operation<u64>> {
    let value = proptest::option::of(0..3_u64);
    (0..12_u64, 0..6_u64, value, any::<bool>(), 0..4_u8).prop_map(|(called, length, value, write, outcome)| Operation {
        client: 0,
        called,
        returned: (!write || outcome > 0).then_some(called + length),
        action: if write { Action::Write(value) } else { Action::Read(value) },
    })
}

proptest! {
    #[test]
    fn a_correct_execution_is_linearizable(steps in proptest::collection::vec(step(), 0..80)) {
        let operations = executed(&steps);
        prop_assert_eq!(check(&history_of_one_key(&operations)).map(|checked| checked.operations), Ok(operations.len()));
    }

    #[test]
    fn the_search_agrees_with_trying_every_order(operations in proptest::collection::vec(any_operation(), 0..7)) {
        prop_assert_eq!(is_linearizable(&operations), operations.is_empty() || any_order_is_valid(&operations, None));
    }

    /// The store loses the last write, which it had acknowledged.
    #[test]
    fn a_lost_write_is_found(steps in proptest::collection::vec(step(), 1..60)) {
        let mut operations = executed(&steps);
        let before = afterwards(&operations, 0, Action::Write(Some(7_000)));
        let lost = afterwards(&operations, 1, Action::Write(Some(7_001)));
        let read = afterwards(&operations, 2, Action::Read(Some(7_000)));
        operations.extend([before, lost.clone(), read]);
        prop_assert!(!is_linearizable(&operations));
        operations.retain(|operation| *operation != lost);
        prop_assert!(is_linearizable(&operations), "the history is linearizable without the lost write");
    }

    /// A read is answered by a replica that has not received the last write.
    #[test]
    fn a_stale_read_is_found(steps in proptest::collection::vec(step(), 1..60), stale in 0..1_000_usize) {
        let mut operations = executed(&steps);
        operations.push(afterwards(&operations, 0, Action::Write(Some(7_000))));
        // Acknowledged values that were overwritten.
        let acknowledged: Vec<_> = operations[..operations.len() - 1]
            .iter()
            .filter(|operation| operation.returned.is_some())
            .filter_map(|operation| match operation.action {
                Action::Write(value) => value,
                Action::Read(_) => None,
            })
            .collect();
        prop_assume!(!acknowledged.is_empty());
        let value = acknowledged[stale % acknowledged.len()];
        operations.push(afterwards(&operations, 0, Action::Read(Some(value))));
        prop_assert!(!is_linearizable(&operations));
    }

    /// Two consecutive reads see two writes in reverse order.
    #[test]
    fn reordered_writes_are_found(steps in proptest::collection::vec(step(), 0..60)) {
        let mut operations = executed(&steps);
        for (index, action) in [
            Action::Write(Some(7_000)),
            Action::Write(Some(7_001)),
            Action::Read(Some(7_001)),
            Action::Read(Some(7_000)),
        ].into_iter().enumerate() {
            let next = afterwards(&operations, index as u64, action);
            operations.push(next);
        }
        prop_assert!(!is_linearizable(&operations));
    }
}

/// As much as the cluster trials record: ten thousand writes to more than 200 keys, several clients per key, a tenth of
/// the writes with unknown outcome, and a read for every second write.
#[test]
fn ten_thousand_writes_are_checked() {
    let mut history = History::default();
    let keys = 211_u64;
    let mut seed = 1_u64;
    let mut draw = move |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    };

    let mut steps: Vec<Vec<Step>> = vec![Vec::new(); keys as usize];
    for _ in 0..15_000 {
        let kind = match draw(30) {
            0..=17 => Kind::Write,
            18 => Kind::OutcomeLost,
            19 => Kind::NeverExecuted,
            _ => Kind::Read,
        };
        let step = Step { before: draw(50), after: draw(50), kind };
        steps[draw(keys) as usize].push(step);
    }
    for (key, steps) in steps.iter().enumerate() {
        for operation in executed(steps) {
            history.push(key, operation);
        }
    }
    assert!(history.acknowledged() > 8_500 && history.unknown() > 800);

    let began = Instant::now();
    let checked = check(&history).unwrap();
    assert_eq!((checked.keys, checked.operations), (keys as usize, 15_000));
    // A checker that tries every order would not finish.
    println!("checked in {:?}", began.elapsed());
}
