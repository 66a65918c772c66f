"""The resources that Terraform has rendered, from the output of `terraform test -verbose -json`."""

import json


class State:
    def __init__(self, path, run):
        events = (json.loads(line) for line in path.read_text().splitlines())
        (state,) = (event["test_state"] for event in events if event["type"] == "test_state" and event["@testrun"] == run)
        self.resources = list(self.walk(state["root_module"]))

    def walk(self, module):
        for resource in module.get("resources", []):
            if resource["mode"] == "managed":
                yield resource["values"] | {"_type": resource["type"], "_address": resource["address"], "_after": resource.get("depends_on", [])}
        for child in module.get("child_modules", []):
            yield from self.walk(child)

    def all(self, kind, **attributes):
        return [each for each in self.resources if each["_type"] == kind and attributes.items() <= each.items()]

    def one(self, kind, **attributes):
        (resource,) = self.all(kind, **attributes)
        return resource
