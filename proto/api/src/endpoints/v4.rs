//! `/api/v4`: the API of GitLab's container virtual registry, which existing scripts use.

use http::StatusCode;
use roadstead_proto::configuration::token::Role;

use super::Endpoint;
use crate::{
    CacheEntry, CacheEntryQuery, CleanupPolicy, CleanupPolicySpec, ConnectionTest, ConnectionTestFields,
    GitLabUpstream, GitLabUpstreamFields, GroupName, Link, LinkFields, LinkPosition, Registry, RegistryFields,
    RegistryWithUpstreams, UpstreamOfRegistry, UpstreamQuery, UpstreamWithRegistries,
};

// Virtual registries.

pub const LIST_REGISTRIES: Endpoint<GroupName, (), Vec<Registry>> = Endpoint::get(
    "listRegistriesV4",
    "/api/v4/groups/{id}/-/virtual_registries/container/registries",
    "List the virtual registries of a group",
);
pub const CREATE_REGISTRY: Endpoint<GroupName, RegistryFields, Registry> = Endpoint::post(
    "createRegistryV4",
    "/api/v4/groups/{id}/-/virtual_registries/container/registries",
    "Create a virtual registry",
)
.requires(&["name"]);
pub const SHOW_REGISTRY: Endpoint<u64, (), RegistryWithUpstreams> =
    Endpoint::get("showRegistryV4", "/api/v4/virtual_registries/container/registries/{id}", "Show a virtual registry");
pub const UPDATE_REGISTRY: Endpoint<u64, RegistryFields, Registry> = Endpoint::patch(
    "updateRegistryV4",
    "/api/v4/virtual_registries/container/registries/{id}",
    "Change a virtual registry",
);
pub const DELETE_REGISTRY: Endpoint<u64, (), ()> = Endpoint::delete(
    "deleteRegistryV4",
    "/api/v4/virtual_registries/container/registries/{id}",
    "Delete a virtual registry and the upstreams that only it uses",
);
pub const PURGE_REGISTRY: Endpoint<u64, (), ()> = Endpoint::delete(
    "purgeRegistryV4",
    "/api/v4/virtual_registries/container/registries/{id}/cache",
    "Delete the cache of the upstreams that only this registry uses",
);

// Upstreams.

pub const LIST_UPSTREAMS: Endpoint<GroupName, UpstreamQuery, Vec<GitLabUpstream>> = Endpoint::get(
    "listUpstreamsV4",
    "/api/v4/groups/{id}/-/virtual_registries/container/upstreams",
    "List the upstreams of a group",
)
.paginated();
pub const TEST_NEW_UPSTREAM: Endpoint<GroupName, ConnectionTestFields, ConnectionTest> = Endpoint::post(
    "testNewUpstreamV4",
    "/api/v4/groups/{id}/-/virtual_registries/container/upstreams/test",
    "Test the connection to an upstream before it is created",
)
.success(StatusCode::OK)
.requires(&["url"]);
pub const LIST_REGISTRY_UPSTREAMS: Endpoint<u64, (), Vec<UpstreamOfRegistry>> = Endpoint::get(
    "listRegistryUpstreamsV4",
    "/api/v4/virtual_registries/container/registries/{id}/upstreams",
    "List the upstreams of a virtual registry, in lookup order",
);
pub const CREATE_UPSTREAM: Endpoint<u64, GitLabUpstreamFields, UpstreamOfRegistry> = Endpoint::post(
    "createUpstreamV4",
    "/api/v4/virtual_registries/container/registries/{id}/upstreams",
    "Create an upstream at the end of a virtual registry's lookup order",
)
.requires(&["url", "name"]);
pub const SHOW_UPSTREAM: Endpoint<u64, (), UpstreamWithRegistries> =
    Endpoint::get("showUpstreamV4", "/api/v4/virtual_registries/container/upstreams/{id}", "Show an upstream");
pub const UPDATE_UPSTREAM: Endpoint<u64, GitLabUpstreamFields, GitLabUpstream> =
    Endpoint::patch("updateUpstreamV4", "/api/v4/virtual_registries/container/upstreams/{id}", "Change an upstream");
pub const DELETE_UPSTREAM: Endpoint<u64, (), ()> = Endpoint::delete(
    "deleteUpstreamV4",
    "/api/v4/virtual_registries/container/upstreams/{id}",
    "Delete an upstream and its cache",
);
pub const PURGE_UPSTREAM: Endpoint<u64, (), ()> = Endpoint::delete(
    "purgeUpstreamV4",
    "/api/v4/virtual_registries/container/upstreams/{id}/cache",
    "Delete the cache of an upstream",
);
pub const TEST_UPSTREAM: Endpoint<u64, ConnectionTestFields, ConnectionTest> = Endpoint::post(
    "testUpstreamV4",
    "/api/v4/virtual_registries/container/upstreams/{id}/test",
    "Test the connection to an upstream, as it is or with other settings (only maintainers can test another URL)",
)
.role(Role::Reader)
.success(StatusCode::OK);

// The upstreams of a virtual registry.

pub const CREATE_LINK: Endpoint<(), LinkFields, Link> = Endpoint::post(
    "createLinkV4",
    "/api/v4/virtual_registries/container/registry_upstreams",
    "Add an upstream to the end of a virtual registry in its group",
)
.may_be_missing();
pub const MOVE_LINK: Endpoint<u64, LinkPosition, Link> = Endpoint::patch(
    "moveLinkV4",
    "/api/v4/virtual_registries/container/registry_upstreams/{id}",
    "Move an upstream within a virtual registry",
);
pub const DELETE_LINK: Endpoint<u64, (), ()> = Endpoint::delete(
    "deleteLinkV4",
    "/api/v4/virtual_registries/container/registry_upstreams/{id}",
    "Remove an upstream from a virtual registry, but keep it",
);

// Cache entries.

pub const LIST_CACHE_ENTRIES: Endpoint<u64, CacheEntryQuery, Vec<CacheEntry>> = Endpoint::get(
    "listCacheEntriesV4",
    "/api/v4/virtual_registries/container/upstreams/{id}/cache_entries",
    "List the cache entries of an upstream, newest first",
)
.paginated();
pub const DELETE_CACHE_ENTRY: Endpoint<String, (), ()> = Endpoint::delete(
    "deleteCacheEntryV4",
    "/api/v4/virtual_registries/container/cache_entries/{*id}",
    "Delete a cache entry and any content that no other image uses",
);

// Cleanup policies.

pub const SHOW_CLEANUP_POLICY: Endpoint<GroupName, (), CleanupPolicy> = Endpoint::get(
    "showCleanupPolicyV4",
    "/api/v4/groups/{id}/-/virtual_registries/cleanup/policy",
    "Show the cleanup policy of a group",
);
pub const CREATE_CLEANUP_POLICY: Endpoint<GroupName, CleanupPolicySpec, CleanupPolicy> = Endpoint::post(
    "createCleanupPolicyV4",
    "/api/v4/groups/{id}/-/virtual_registries/cleanup/policy",
    "Create the cleanup policy of a group",
);
pub const UPDATE_CLEANUP_POLICY: Endpoint<GroupName, CleanupPolicySpec, CleanupPolicy> = Endpoint::patch(
    "updateCleanupPolicyV4",
    "/api/v4/groups/{id}/-/virtual_registries/cleanup/policy",
    "Change the cleanup policy of a group",
);
pub const DELETE_CLEANUP_POLICY: Endpoint<GroupName, (), ()> = Endpoint::delete(
    "deleteCleanupPolicyV4",
    "/api/v4/groups/{id}/-/virtual_registries/cleanup/policy",
    "Delete the cleanup policy of a group",
);
