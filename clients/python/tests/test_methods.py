"""The request that each method sends, by the endpoint IDs of the API documentation."""

import json
import unittest
from datetime import date, datetime, timezone
from typing import Any, Callable, List, Optional, Tuple, Union

from virtual_registry_client import VirtualRegistryClient

from .fake_server import TOKEN, FakeServer, Reply

CONTAINER = "/api/v4/virtual_registries/container"
GROUP = "/api/v4/groups/1/-/virtual_registries"
Endpoint = Tuple[str, Callable[[VirtualRegistryClient], Any], str, str, Optional[Any]]

ENDPOINTS: List[Endpoint] = [
    ("listRegistriesV4", lambda c: c.list_virtual_registries(1), "GET", f"{GROUP}/container/registries", None),
    (
        "createRegistryV4",
        lambda c: c.create_virtual_registry("1", "ci", "for jobs"),
        "POST",
        f"{GROUP}/container/registries",
        {"name": "ci", "description": "for jobs"},
    ),
    ("showRegistryV4", lambda c: c.get_virtual_registry(7), "GET", f"{CONTAINER}/registries/7", None),
    ("updateRegistryV4", lambda c: c.update_virtual_registry(7, "ci"), "PATCH", f"{CONTAINER}/registries/7", {"name": "ci"}),
    ("deleteRegistryV4", lambda c: c.delete_virtual_registry(7), "DELETE", f"{CONTAINER}/registries/7", None),
    ("purgeRegistryV4", lambda c: c.purge_registry_cache(7), "DELETE", f"{CONTAINER}/registries/7/cache", None),
    (
        "listUpstreamsV4",
        lambda c: list(c.list_group_upstreams(1, "hub")),
        "GET",
        f"{GROUP}/container/upstreams?per_page=100&upstream_name=hub",
        None,
    ),
    (
        "testNewUpstreamV4",
        lambda c: c.test_new_upstream(1, "https://a.example", "me", "hunter2"),
        "POST",
        f"{GROUP}/container/upstreams/test",
        {"url": "https://a.example", "username": "me", "password": "hunter2"},
    ),
    ("listRegistryUpstreamsV4", lambda c: c.list_registry_upstreams(7), "GET", f"{CONTAINER}/registries/7/upstreams", None),
    (
        "createUpstreamV4",
        lambda c: c.create_upstream(7, "https://a.example", "a", "me", "hunter2", 0, "the first"),
        "POST",
        f"{CONTAINER}/registries/7/upstreams",
        {
            "url": "https://a.example",
            "name": "a",
            "username": "me",
            "password": "hunter2",
            "cache_validity_hours": 0,
            "description": "the first",
        },
    ),
    ("showUpstreamV4", lambda c: c.get_upstream(3), "GET", f"{CONTAINER}/upstreams/3", None),
    ("updateUpstreamV4", lambda c: c.update_upstream(3, description=""), "PATCH", f"{CONTAINER}/upstreams/3", {"description": ""}),
    ("deleteUpstreamV4", lambda c: c.delete_upstream(3), "DELETE", f"{CONTAINER}/upstreams/3", None),
    ("purgeUpstreamV4", lambda c: c.purge_upstream_cache(3), "DELETE", f"{CONTAINER}/upstreams/3/cache", None),
    ("testUpstreamV4", lambda c: c.test_upstream(3), "POST", f"{CONTAINER}/upstreams/3/test", {}),
    (
        "createLinkV4",
        lambda c: c.link_upstream(7, 3),
        "POST",
        f"{CONTAINER}/registry_upstreams",
        {"registry_id": 7, "upstream_id": 3},
    ),
    ("moveLinkV4", lambda c: c.move_upstream(9, 1), "PATCH", f"{CONTAINER}/registry_upstreams/9", {"position": 1}),
    ("deleteLinkV4", lambda c: c.unlink_upstream(9), "DELETE", f"{CONTAINER}/registry_upstreams/9", None),
    ("A3 alias", lambda c: c.delete_registry_upstream(9), "DELETE", f"{CONTAINER}/registry_upstreams/9", None),
    ("listCacheEntriesV4", lambda c: c.list_cache_entries(3), "GET", f"{CONTAINER}/upstreams/3/cache_entries?per_page=100", None),
    ("deleteCacheEntryV4", lambda c: c.delete_cache_entry("Mw_bGk-"), "DELETE", f"{CONTAINER}/cache_entries/Mw_bGk-", None),
    ("P get", lambda c: c.get_cleanup_policy(1), "GET", f"{GROUP}/cleanup/policy", None),
    (
        "P post",
        lambda c: c.create_cleanup_policy(1, enabled=False, cadence=7),
        "POST",
        f"{GROUP}/cleanup/policy",
        {"enabled": False, "cadence": 7},
    ),
    (
        "P patch",
        lambda c: c.update_cleanup_policy(1, keep_n_days_after_download=90),
        "PATCH",
        f"{GROUP}/cleanup/policy",
        {"keep_n_days_after_download": 90},
    ),
    ("P delete", lambda c: c.delete_cleanup_policy(1), "DELETE", f"{GROUP}/cleanup/policy", None),
    ("v1 get", lambda c: c.v1("images").get(search="alp", page=2), "GET", "/api/v1/images?search=alp&page=2", None),
    ("v1 delete", lambda c: c.v1("groups", "a/b").delete(), "DELETE", "/api/v1/groups/a%2Fb", None),
    (
        "v1 post",
        lambda c: c.v1("tokens").post(name="ci", role=None, expires_at=datetime(2030, 1, 2, 3, tzinfo=timezone.utc)),
        "POST",
        "/api/v1/tokens",
        {"name": "ci", "expires_at": "2030-01-02T03:00:00.000Z"},
    ),
    ("v1 put", lambda c: c.v1("upstreams", 3, "filters").put(filters=[]), "PUT", "/api/v1/upstreams/3/filters", {"filters": []}),
    ("v1 patch", lambda c: c.v1("upstreams", 3).patch(hardened=False), "PATCH", "/api/v1/upstreams/3", {"hardened": False}),
    (
        "v1 iterate",
        lambda c: list(c.v1("usage").iterate(from_=date(2030, 1, 2), image="a")),
        "GET",
        "/api/v1/usage?per_page=100&from=2030-01-02&image=a",
        None,
    ),
    ("v1 csv", lambda c: c.v1("usage").csv(from_="2030-01-02"), "GET", "/api/v1/usage?from=2030-01-02&format=csv", None),
    ("request", lambda c: c.request("GET", "/api/v1/signing_keys"), "GET", "/api/v1/signing_keys", None),
]


class Methods(unittest.TestCase):
    def test_each_method_sends_its_request(self) -> None:
        for endpoint, call, method, path, body in ENDPOINTS:
            with self.subTest(endpoint), FakeServer(Reply(204 if method == "DELETE" else 200, [])) as server:
                call(server.client())
                (request,) = server.requests
                self.assertEqual((request.method, request.path, request.body), (method, path, body))
                self.assertEqual(request.headers["Private-Token"], TOKEN)

    def test_group_id_may_be_a_path(self) -> None:
        groups: List[Tuple[Union[int, str], str]] = [(1, "1"), ("1", "1"), ("a/b", "a%2Fb"), ("ä b", "%C3%A4%20b")]
        for group, encoded in groups:
            with FakeServer(Reply(200, [])) as server:
                server.client().list_virtual_registries(group)
            self.assertIn(f"/groups/{encoded}/-/", server.paths()[0])
        with FakeServer() as server, self.assertRaises(ValueError):
            server.client().list_virtual_registries("..")

    def test_job_token_is_sent_in_its_own_header(self) -> None:
        with FakeServer(Reply(200, [])) as server:
            server.client(token=None, job_token="glcbt-1").list_virtual_registries(1)
        self.assertEqual(server.requests[0].headers.get("Job-Token"), "glcbt-1")
        self.assertNotIn("Private-Token", server.requests[0].headers)

    def test_long_work_returns_its_lines(self) -> None:
        line = {"image": "a", "digest": None, "bytes": 0, "stored_bytes": 0, "is_complete": False, "error": None}
        failed = {**line, "image": "b", "error": "no upstream has the requested image or layer"}
        results = [{**line, "is_complete": True}, failed]
        body = b"".join(json.dumps(one).encode() + b"\n" for one in [line, *results])
        with FakeServer(Reply(200, body)) as server:
            self.assertEqual(server.client().v1("registries", 7, "warm_up").run(images=["a", "b"]), [line, *results])
        (request,) = server.requests
        self.assertEqual((request.path, request.body), ("/api/v1/registries/7/warm_up", {"images": ["a", "b"]}))

    def test_responses_keep_unknown_fields(self) -> None:
        body = {"id": 7, "name": "ci", "unknown_field": True}
        with FakeServer(Reply(201, body)) as server:
            registry = server.client().create_virtual_registry(1, "ci")
        self.assertEqual((registry["id"], registry), (7, body))


if __name__ == "__main__":
    unittest.main()
