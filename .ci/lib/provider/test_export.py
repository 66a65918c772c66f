"""`roadstead export --format terraform`."""

from world import World

# What a team could write to attack the admin who exports it.
HOSTILE = 'a "b" \\ ${file("/etc/passwd")} $${x} %{if true} %%{y} \\${z} é\nEOT\n}'


class Export(World):
    def setUp(self):
        super().setUp()
        self.run_program("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=ca", "-out", "ca.pem", "-keyout", "ca.key")
        group = self.api("POST", "/api/v1/groups", {"path": "1st/team"})["id"]
        path = f"/api/v4/groups/{group}/-/virtual_registries"
        registry = self.api("POST", f"{path}/container/registries", {"name": "${ci}", "description": HOSTILE})["id"]
        rules = [{"effect": "deny", "image": "a/*", "tag": "1.*", "instead": "b", "reason": "${no}"}, {"effect": "allow", "image": "**"}]
        settings = {"username": "u", "password": "stored-password", "rules": rules, "owns": ["a/**"], "on_error": "next", "validity_seconds": 0}
        settings.update(ca=(self.directory / "ca.pem").read_text(), stands_for="quay.io", token_host="git.example", description=HOSTILE)
        settings.update(hardened=True, counterparts=["a:* = b:1"])
        self.api("POST", f"/api/v1/registries/{registry}/upstreams", {"name": "twin", "url": "https://a.example", **settings})
        self.api("POST", "/api/v1/upstreams", {"group_id": group, "name": "twin", "url": "https://b.example"})
        self.api("POST", "/api/v1/registry_upstreams", {"registry_id": registry, "upstream_id": 1})
        self.api("PUT", f"/api/v1/registries/{registry}/warm_up", {"images": ["a:1", "b"], "every_hours": 2})
        self.api("POST", f"{path}/cleanup/policy", {"cadence": 30})
        self.lead = self.api("POST", "/api/v1/tokens", {"group_id": group, "name": "lead", "role": "maintainer", "expires_at": "2999-01-01"})
        provider = self.api("POST", "/api/v1/identity_providers", {"name": "k", "kind": "generic", "issuer": "https://i.example", "audience": "a"})
        claims = {"for": "a*", "kubernetes.io/${x}": "b"}
        self.api("POST", "/api/v1/claim_rules", {"provider_id": provider["id"], "group_id": group, "role": "reader", "claims": claims})
        self.api("PUT", "/api/v1/gitlab", {"url": "https://g.example", "rules": [{"project": "a/**", "group_id": group, "role": "reader"}]})

    def export(self):
        code = self.run_program("roadstead", "export", "--format", "terraform")
        self.write(code)
        self.run_program("terraform", "fmt", "-check", "-diff")
        return code

    def test_everything_is_imported_without_a_change_and_can_be_destroyed(self):
        code = self.export()
        self.assertNotIn("stored-password", code)
        self.assertIn("roadstead_upstream.default_docker_hub.id", code)
        self.assertIn("14 imported, 0 added, 0 changed, 0 destroyed", self.apply())
        self.terraform("destroy", "-auto-approve")
        self.assertEqual([token["name"] for token in self.api("GET", "/api/v1/tokens")], ["admin"])
        self.assertEqual(self.api("GET", "/api/v1/upstreams"), [])

    def test_a_maintainer_exports_and_manages_the_own_group(self):
        self.variables["ROADSTEAD_TOKEN"] = self.lead["token"]
        self.export()
        self.edit("every_hours = 2", "every_hours = 3")
        self.assertIn("5 imported, 0 added, 1 changed, 0 destroyed", self.apply())
        self.terraform("destroy", "-auto-approve")
        self.assertEqual([one["name"] for one in self.api("GET", "/api/v1/upstreams")], ["docker-hub", "mcr", "quay"])
