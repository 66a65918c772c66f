"""Random histories of code changes and changes by hand. After each apply, the server has what the code says, and no plan differs."""

import json
import os
import random
import shutil

from world import V4, World

STEPS = 5
UPSTREAMS = ["u0", "u1", "u2", "u3", "u4"]
REGISTRIES = ["r0", "r1"]

# For each attribute: its default, and values as they are written and as the server stores them.
UPSTREAM_VALUES = {
    "description": (None, [("", None), ("text", "text")]),
    "username": (None, [("", None), ("a", "a"), ("b", "b")]),
    "token_host": (None, [("", None), ("Git.Example", "git.example")]),
    "validity_seconds": (86400, [(0, 0), (90, 90)]),
    "on_error": ("stop", [("next", "next")]),
    "stands_for": (None, [("Docker.IO", "docker.io"), ("quay.io", "quay.io")]),
    "hardened": (False, [(True, True), (False, False)]),
    "counterparts": ([], [([], []), (["a:*=b:1"], ["a:* = b:1"])]),
    "owns": ([], [([], []), (["a/**", "b"], ["a/**", "b"])]),
    "rules": ([], [([{"effect": "deny", "image": "a"}], [{"effect": "deny", "image": "a", "tag": None, "instead": None, "reason": None}])]),
}
REGISTRY_VALUES = {
    "description": (None, [("", None), ("text", "text")]),
    "anonymous_pull": (False, [(True, True), (False, False)]),
}


def choose(rng, values):
    """Some attributes as they are written, and all of them as the server should report them."""
    written = {}
    stored = {name: default for name, (default, _) in values.items()}
    for name, (_, choices) in values.items():
        if rng.random() < 0.5:
            written[name], stored[name] = rng.choice(choices)
    return written, stored


class Histories(World):
    def test_random_histories(self):
        first, end = map(int, os.environ.get("ROADSTEAD_SEEDS", "0..1").split(".."))
        for seed in range(first, end):
            with self.subTest(ROADSTEAD_SEEDS=f"{seed}..{seed + 1}"):
                self.play(random.Random(seed))
            self.stop(self.server)
            shutil.rmtree(self.directory)
            self.setUp()

    def play(self, rng):
        self.code = {"roadstead_upstream": {}, "roadstead_registry": {}}
        self.expected = {}
        for _ in range(STEPS):
            self.change_the_code(rng)
            self.apply()
            self.assertEqual(self.actual(), self.expected)
            for _ in range(rng.randrange(4)):
                self.change_by_hand(rng)
            is_changed = self.actual() != self.expected
            self.terraform("plan", "-detailed-exitcode", status=2 if is_changed else 0)

    def change_the_code(self, rng):
        upstreams, registries = self.code.values()
        for name in rng.sample(UPSTREAMS, 4):
            written, stored = choose(rng, UPSTREAM_VALUES)
            host = f"{name}-{rng.randrange(2)}.example"
            written["url"] = rng.choice([f"https://{host}", f"https://{host.upper()}/"])
            if written.get("username"):
                written["password_wo"] = "a\nkey" * 3000
            # Otherwise the provider refuses to delete an upstream that owns names while a registry uses it.
            written["lifecycle"] = {"create_before_destroy": bool(written.get("owns"))}
            self.put(upstreams, name, written, {**stored, "url": f"https://{host}"}, rng.random() < 0.2)
        for name in REGISTRIES:
            written, stored = choose(rng, REGISTRY_VALUES)
            order = rng.sample(sorted(upstreams), rng.randint(0, len(upstreams)))
            written["upstream_ids"] = [f"${{roadstead_upstream.{upstream}.id}}" for upstream in order]
            self.put(registries, name, written, {**stored, "upstreams": order}, rng.random() < 0.2)
        requirements = {"required_providers": {"roadstead": {"source": "terraform.local/roadstead/roadstead"}}}
        resources = {kind: blocks for kind, blocks in self.code.items() if blocks}
        (self.directory / "main.tf.json").write_text(json.dumps({"terraform": requirements, "resource": resources}))

    def put(self, blocks, name, written, stored, is_removed):
        blocks[name] = {"group_id": 1, "name": name, **written}
        self.expected[name] = stored
        if is_removed:
            del blocks[name], self.expected[name]

    def actual(self):
        found = {}
        for upstream in self.objects("upstreams", UPSTREAMS):
            found[upstream["name"]] = {**{name: upstream[name] for name in UPSTREAM_VALUES}, "url": upstream["url"].rstrip("/").lower()}
        for registry in self.objects("registries", REGISTRIES):
            found[registry["name"]] = {**{name: registry[name] for name in REGISTRY_VALUES}, "upstreams": self.upstream_names(registry["name"])}
        return found

    def objects(self, collection, names):
        return [one for one in self.api("GET", f"/api/v1/{collection}?per_page=100") if one["name"] in names]

    def change_by_hand(self, rng):
        changes = []
        for upstream in self.objects("upstreams", UPSTREAMS):
            path = f"/api/v1/upstreams/{upstream['id']}"
            for fields in [{"url": f"https://{upstream['name']}.by-hand.example"}, {"description": "by hand"}, {"rules": []}]:
                changes.append(("PATCH", path, fields))
            changes.append(("PATCH", path, {"username": "by-hand", "password": "p"}))
            changes.append(("DELETE", f"{V4}/upstreams/{upstream['id']}"))
        for registry in self.objects("registries", REGISTRIES):
            changes.append(("PATCH", f"/api/v1/registries/{registry['id']}", {"anonymous_pull": True}))
            changes.append(("DELETE", f"{V4}/registries/{registry['id']}"))
            if all(link["upstream_id"] != 1 for link in registry["registry_upstreams"]):
                changes.append(("POST", "/api/v1/registry_upstreams", {"registry_id": registry["id"], "upstream_id": 1}))
            for link in registry["registry_upstreams"]:
                changes.append(("PATCH", f"{V4}/registry_upstreams/{link['id']}", {"position": 1}))
                changes.append(("DELETE", f"{V4}/registry_upstreams/{link['id']}"))
        if changes:
            self.api(*rng.choice(changes))
