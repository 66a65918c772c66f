//! All pages with a session. Each file reads from the API, decides what its headline says, and renders its template.
//!
//! | file | address below `/ui` | the question that it answers |
//! |---|---|---|
//! | `overview` | `/` | Does it work, and what has to be done now? |
//! | `registries` | `/registries` | Which upstreams does a registry ask, and do they answer? |
//! | `upstreams` | `/upstreams` | Does the connection work, and which images are allowed? |
//! | `upstream_health` | – | The state of an upstream in the last 24 hours, its pulls left, and the table of upstreams, for the three above |
//! | `why` | `/why` | Why did my pull fail? |
//! | `audit` | `/audit` | What happened today? |
//! | `images` | `/images` | What is cached, and how much space does it take? |
//! | `search` | `/search` | Where is the page for this name, command, digest or error? |
//! | `adoption` | `/adoption` | How many pulls use hardened images, and how many could? |
//! | `live` | `/live` | What happens this minute? |
//! | `cluster` | `/cluster` | May a node or a gateway fail now? |
//! | `settings` | `/settings` | Which tokens and jobs have access, what is cleaned up, and is maintenance due? |
//! | `keys` | `/keys` | Which keys do the pages know? |

mod adoption;
mod audit;
mod cluster;
mod images;
mod keys;
mod live;
mod overview;
mod registries;
mod search;
mod settings;
mod upstream_health;
mod upstreams;
mod why;

use axum::Router;
use roadstead_gateway::Backend;

pub fn routes(backend: &Backend) -> Router {
    Router::new()
        .merge(overview::routes())
        .merge(registries::routes())
        .merge(upstreams::routes())
        .merge(why::routes())
        .merge(audit::routes())
        .merge(images::routes())
        .merge(search::routes())
        .merge(live::routes(backend))
        .merge(cluster::routes())
        .merge(adoption::routes())
        .merge(settings::routes())
        .merge(keys::routes())
}
