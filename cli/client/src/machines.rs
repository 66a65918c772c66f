//! Shows the machines behind a shared token.

use std::collections::HashSet;

use roadstead_api::{Machine, Machines};

use crate::output::{Column, cell, rows, time};

const COLUMNS: [Column<Machine>; 3] = [
    ("ADDRESS", |machine| cell(&machine.address)),
    ("TOKEN", |machine| cell(&machine.who)),
    ("LAST (UTC)", |machine| time(&machine.last_at)),
];

/// The paragraphs that follow a report. Empty if there are no machines, and none can be missing.
pub(crate) fn text(heading: &str, machines: &Machines) -> String {
    let mut text = String::new();
    if !machines.found.is_empty() {
        text += &format!("\n{heading}\n\n{}", rows(&COLUMNS, &machines.found));
    }
    let gaps = gaps(machines);
    if !gaps.is_empty() {
        text += &format!("\n{gaps}");
    }
    text
}

/// One line for each reason why machines may be missing.
pub(crate) fn gaps(machines: &Machines) -> String {
    let unsearched = machines.looked_back_to.iter().map(|at| format!("The search ended at {at}."));
    let reasons = unsearched.chain(machines.missing.iter().cloned());
    reasons.map(|reason| format!("Machines may be missing. {}\n", cell(reason))).collect()
}

/// Adds the result of a search of earlier records to `machines`. A machine that both have keeps its later pull.
pub(crate) fn extend(machines: &mut Machines, earlier: Machines) {
    let key = |machine: &Machine| (machine.group_id, machine.who.clone(), machine.address.clone());
    let known: HashSet<_> = machines.found.iter().map(key).collect();
    machines.found.extend(earlier.found.into_iter().filter(|machine| !known.contains(&key(machine))));

    for reason in earlier.missing {
        if !machines.missing.contains(&reason) {
            machines.missing.push(reason);
        }
    }
    machines.looked_back_to = earlier.looked_back_to;
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::Timestamp;

    use super::*;

    fn machine(address: &str, at: u64) -> Machine {
        Machine { group_id: 1, who: "token:pool".into(), address: address.into(), last_at: Timestamp(at).into() }
    }

    #[test]
    fn a_continued_search_lists_each_machine_once_with_its_last_pull() {
        let looked_back_to = Some(Timestamp(5).into());
        let mut machines = Machines { found: vec![machine("a", 9)], looked_back_to, missing: Vec::new() };
        assert!(gaps(&machines).contains("The search ended at 1970-01-01T00:00:00.005Z."));

        extend(&mut machines, Machines { found: vec![machine("a", 4), machine("b", 3)], ..Machines::default() });

        assert_eq!(machines.found, [machine("a", 9), machine("b", 3)]);
        assert_eq!(gaps(&machines), "");
    }
}
