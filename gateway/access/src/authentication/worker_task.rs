//! What a worker for all groups may pull outside the company.

use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::image::full_name::FullName;
use serde::{Deserialize, Serialize};

/// The repository of a run that the worker has claimed in another group. The worker's token opens nothing there. Only the
/// password that comes with the claim does, so a program that an image has compromised cannot read other repositories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "TaskClaim", try_from = "TaskClaim")]
pub struct WorkerTask {
    pub registry: RegistryId,
    pub name: FullName,
    /// The check of the run, which may be an inherited one.
    pub check: CheckName,
}

/// A task as a claim of a JWT.
#[derive(Serialize, Deserialize)]
struct TaskClaim {
    registry: u64,
    name: String,
    check: String,
}

impl From<WorkerTask> for TaskClaim {
    fn from(task: WorkerTask) -> Self {
        Self { registry: task.registry.0, name: task.name.into(), check: task.check.to_string() }
    }
}

impl TryFrom<TaskClaim> for WorkerTask {
    type Error = <CheckName as std::str::FromStr>::Err;

    fn try_from(claim: TaskClaim) -> Result<Self, Self::Error> {
        let name = FullName::from_stored(claim.name);
        Ok(Self { registry: RegistryId(claim.registry), name, check: claim.check.parse()? })
    }
}
