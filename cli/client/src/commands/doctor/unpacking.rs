//! Checks whether this machine has the programs that speed up the unpacking of layers.

use super::Check;
use super::Outcome::Advice;
use super::clients::ClientState;
use crate::runtimes::docker::DockerEngine;
use crate::runtimes::{Machine, Runtime};

/// Unpacking takes most of the time of a warm pull. containerd uses `igzip` or `unpigz` if it finds one, and Docker's
/// classic store only the latter. For an image of 45 MB, `igzip` cut the CPU time of a pull from 3.75 s to 2.85 s on
/// amd64. `unpigz` saves little CPU time, but spreads the work over several cores.
pub(super) fn check(machine: &Machine, clients: &[ClientState]) -> Option<Check> {
    let has = |runtime| clients.iter().any(|state| state.client.runtime == runtime);
    let engine = clients.iter().find_map(|state| state.client.engine.as_ref());
    let uses_containerd = engine.map_or(has(Runtime::Containerd), DockerEngine::has_containerd_store);

    if cfg!(target_arch = "x86_64") && uses_containerd {
        let says = "install igzip (often in the package isal) and restart containerd to save about a quarter of the CPU \
                    time of a pull";
        return machine.program("igzip").is_none().then(|| Check::new("igzip", Advice, says));
    }

    let has_engine = has(Runtime::Docker) || has(Runtime::Containerd);
    let says = "install pigz and restart the container engine to unpack layers about 25% faster";
    (has_engine && machine.program("unpigz").is_none()).then(|| Check::new("pigz", Advice, says))
}
