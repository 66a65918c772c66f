//! If a client can pull an image directly, it can pull it through Roadstead.
//!
//! For each [case](cases), a real client pulls from one synthetic upstream directly, and from an identical one through
//! `roadstead serve`. It pulls the image that the fault affects, and then an image in another namespace.
//!
//! Each fault is tried with one profile, and the profiles take turns. The long run tries it with all of them.
//! The differences that are allowed are listed in [`Case::exception`].

mod cases;
mod trial;

use std::sync::Mutex;
use std::thread;

use self::cases::Case;
use self::trial::{Bench, Client, Trial};

/// How many trials run at once. Most of their time is spent in the pauses between a client's retries.
const CONCURRENT_TRIALS: usize = 8;

#[test]
fn skopeo_pulls_from_every_profile() {
    compare(Client::Skopeo, &cases::of_profiles(Client::Skopeo));
}

#[test]
fn containerd_pulls_from_every_profile() {
    compare(Client::Containerd, &cases::of_profiles(Client::Containerd));
}

#[test]
fn skopeo_pulls_despite_every_fault() {
    compare(Client::Skopeo, &cases::of_faults(Client::Skopeo));
}

#[test]
fn containerd_pulls_despite_every_fault() {
    compare(Client::Containerd, &cases::of_faults(Client::Containerd));
}

fn compare(client: Client, cases: &[Case]) {
    let bench = Bench::start(client);
    let queue = Mutex::new(cases.iter());
    let trials = Mutex::new(Vec::new());
    thread::scope(|threads| {
        for _ in 0..CONCURRENT_TRIALS {
            threads.spawn(|| {
                loop {
                    let Some(case) = queue.lock().unwrap().next() else { return };
                    let trial = bench.run(case);
                    trials.lock().unwrap().push((case, trial));
                }
            });
        }
    });

    let trials = trials.into_inner().unwrap();
    let mut problems: Vec<String> = trials.iter().flat_map(|(case, trial)| problems(case, trial)).collect();
    problems.sort();
    // The message of a panic comes after the long logs of the processes, where a shortened report loses it.
    for problem in &problems {
        println!("{problem}");
    }
    assert!(problems.is_empty(), "{} problems in {} cases:\n{}", problems.len(), cases.len(), problems.join("\n"));

    // A client that gives up at every fault would pass every comparison.
    let succeeded = trials.iter().filter(|(_, trial)| trial.succeeds_directly).count();
    println!("{succeeded} of {} direct pulls succeeded", cases.len());
    assert!(succeeded * 10 >= cases.len(), "too few direct pulls succeeded");
}

/// The rows of the report for one case.
fn problems(case: &Case, trial: &Trial) -> Vec<String> {
    let mut rows = Vec::new();
    if !trial.has_met_the_fault {
        rows.push(format!("{case} | the direct pull did not meet the fault"));
    }

    for (pull, error) in &trial.differences {
        match case.exception(*pull) {
            Some(reason) => println!("{case} | {pull} may fail | {reason}"),
            None => rows.push(format!("{case} | {pull} fails only through Roadstead | {error}")),
        }
    }
    rows
}
