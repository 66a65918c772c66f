"""Tests against a real server. They need its URL in ROADSTEAD_URL and an admin token in ROADSTEAD_TOKEN."""

import os
import time
import unittest
import uuid
from typing import Callable

from virtual_registry_client import Invalid, NotFound, Unauthorized, VirtualRegistryClient

from .fake_server import FakeServer, Reply

# A valid URL whose host does not exist (RFC 2606).
URL = "https://registry.example"


@unittest.skipUnless(os.environ.get("ROADSTEAD_URL"), "ROADSTEAD_URL is not set")
class RealServer(unittest.TestCase):
    def setUp(self) -> None:
        self.client = VirtualRegistryClient()
        # Each test has its own group, so that it does not change existing data and tests can run concurrently.
        self.group = f"test-{uuid.uuid4().hex[:12]}"
        self.registry = self.client.create_virtual_registry(self.group, "ci", "for a test")
        self.registry_id = self.registry["id"]
        self.addCleanup(self.delete_group_contents)

    def delete_group_contents(self) -> None:
        for registry in self.client.list_virtual_registries(self.group):
            self.client.delete_virtual_registry(registry["id"])
        for upstream in self.client.list_group_upstreams(self.group):
            self.client.delete_upstream(upstream["id"])

    def wait_until(self, condition: Callable[[], bool]) -> None:
        """Polls, because the server records pulls asynchronously."""
        deadline = time.monotonic() + 20
        while not condition():
            self.assertLess(time.monotonic(), deadline)

    def test_registries(self) -> None:
        self.assertEqual((self.registry["name"], self.registry["description"]), ("ci", "for a test"))
        self.assertEqual(self.client.list_virtual_registries(self.group), [self.registry])
        self.assertEqual(self.client.list_virtual_registries(self.registry["group_id"]), [self.registry])
        changed = self.client.update_virtual_registry(self.registry_id, description="changed by a test")
        self.assertEqual((changed["name"], changed["description"]), ("ci", "changed by a test"))
        self.assertEqual(self.client.get_virtual_registry(self.registry_id)["registry_upstreams"], [])
        with self.assertRaises(Invalid) as raised:
            self.client.create_virtual_registry(self.group, "ci")
        self.assertIn("name", raised.exception.errors)
        self.client.delete_virtual_registry(self.registry_id)
        with self.assertRaises(NotFound):
            self.client.get_virtual_registry(self.registry_id)

    def test_upstreams(self) -> None:
        created = self.client.create_upstream(self.registry_id, URL, "first", "me", "hunter2", 12)
        self.assertEqual((created["url"], created["username"], created["cache_validity_hours"]), (URL, "me", 12))
        self.assertNotIn("password", created)
        second = self.client.create_upstream(self.registry_id, f"{URL}/second", "second")
        names = [upstream["name"] for upstream in self.client.list_registry_upstreams(self.registry_id)]
        self.assertEqual(names, ["first", "second"])
        self.client.move_upstream(second["registry_upstream"]["id"], 1)
        names = [upstream["name"] for upstream in self.client.list_registry_upstreams(self.registry_id)]
        self.assertEqual(names, ["second", "first"])

        other = self.client.create_virtual_registry(self.group, "other")
        link = self.client.link_upstream(other["id"], created["id"])
        self.assertEqual(len(self.client.get_upstream(created["id"])["registry_upstreams"]), 2)
        self.client.unlink_upstream(link["id"])
        self.assertEqual(len(self.client.get_upstream(created["id"])["registry_upstreams"]), 1)

        changed = self.client.update_upstream(created["id"], name="renamed", description="for a test")
        self.assertEqual((changed["name"], changed["username"]), ("renamed", "me"))
        self.client.delete_upstream(second["id"])
        self.assertEqual([upstream["name"] for upstream in self.client.list_group_upstreams(self.group)], ["renamed"])

    def test_cache(self) -> None:
        self.client.v1("registries", self.registry_id).patch(anonymous_pull=True)
        manifest = Reply(body={"schemaVersion": 2, "manifests": []})
        with FakeServer(*[manifest] * 3) as server:
            try:
                upstream = self.client.create_upstream(self.registry_id, server.url, "fake")["id"]
            except Invalid:
                self.skipTest("the network policy of the server does not allow loopback upstreams")
            paths = lambda: [entry["relative_path"] for entry in self.client.list_cache_entries(upstream, "/manifests/1")]

            def pull() -> None:
                self.client.request("GET", f"/v2/virtual_registries/container/{self.registry_id}/a/manifests/1")
                self.wait_until(lambda: paths() == ["a/manifests/1"])

            pull()
            self.assertEqual(self.client.list_cache_entries(upstream, "/manifests/2"), [])
            self.client.delete_cache_entry(self.client.list_cache_entries(upstream, "/manifests/1")[0]["id"])
            self.assertEqual(paths(), [])
            pull()
            self.client.purge_upstream_cache(upstream)
            self.assertEqual(self.client.list_cache_entries(upstream), [])
            pull()
            self.client.purge_registry_cache(self.registry_id)
            self.assertEqual(self.client.list_cache_entries(upstream), [])

    def test_list_with_more_than_one_page(self) -> None:
        registries = [self.registry_id] + [self.client.create_virtual_registry(self.group, f"r{n}")["id"] for n in range(6)]
        for number in range(105):
            self.client.create_upstream(registries[number // 15], f"{URL}/{number}", f"upstream-{number}")
        self.assertEqual(len(self.client.list_group_upstreams(self.group)), 105)

    def test_cleanup_policy(self) -> None:
        with self.assertRaises(NotFound):
            self.client.get_cleanup_policy(self.group)
        created = self.client.create_cleanup_policy(self.group, enabled=True, cadence=14)
        self.assertEqual((created["enabled"], created["cadence"], created["keep_n_days_after_download"]), (True, 14, 30))
        changed = self.client.update_cleanup_policy(self.group, keep_n_days_after_download=90)
        self.assertEqual((changed["cadence"], changed["keep_n_days_after_download"]), (14, 90))
        self.client.delete_cleanup_policy(self.group)
        with self.assertRaises(NotFound):
            self.client.get_cleanup_policy(self.group)

    def test_v1(self) -> None:
        self.assertEqual(self.client.v1("whoami").get()["role"], "admin")
        self.assertIn(self.group, [group["path"] for group in self.client.v1("groups").iterate()])
        self.assertTrue(self.client.v1("registries", self.registry_id).patch(anonymous_pull=True)["anonymous_pull"])
        upstream = self.client.create_upstream(self.registry_id, URL, "first")
        settings = self.client.v1("upstreams", upstream["id"]).patch(ttl_seconds=90, on_error="next")
        self.assertEqual((settings["ttl_seconds"], settings["on_error"]), (90, "next"))
        filters = self.client.v1("upstreams", upstream["id"], "filters").put(filters=[{"effect": "deny", "image": "secret/**"}])
        self.assertEqual(self.client.v1("upstreams", upstream["id"], "filters").get(), filters)
        self.assertEqual((filters[0]["effect"], filters[0]["image"]), ("deny", "secret/**"))

    def test_tokens(self) -> None:
        created = self.client.v1("tokens").post(name="for a test", group_id=self.group, role="reader", expires_in_seconds=600)
        self.assertIsNotNone(created["expires_at"])
        reader = VirtualRegistryClient(token=created["token"])
        self.assertEqual(reader.v1("whoami").get()["role"], "reader")
        self.assertIn(created["id"], [token["id"] for token in self.client.v1("tokens").iterate(group_id=self.group)])
        self.client.v1("tokens", created["id"]).delete()
        with self.assertRaises(Unauthorized):
            reader.v1("whoami").get()


if __name__ == "__main__":
    unittest.main()
