// An operator moves a team to a hardened image, and rolls a tag back. It runs in the directory of the test. Argument: `long` or nothing.
const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { existsSync, readFileSync, renameSync, writeFileSync } = require("node:fs");
const { open } = require("./browser");

const HOST = "127.0.0.1:8080";
const run = (line) => execSync(line, { encoding: "utf8", stdio: "pipe" }).trim();
const tokens = Object.fromEntries(["shop", "data"].map((team) => [team, JSON.parse(run(`roadstead token create ${team} --output json`)).token]));
for (const [team, token] of Object.entries(tokens)) run(`docker --config ${team} login -u ci -p ${token} ${HOST}`);

// The ID of the image that a team gets: with podman by its name at Docker Hub, and with docker by the prefix.
function pulled(team) {
  const prefixed = `${HOST}/all/library/python:3.13`;
  run(`podman image rm -af; docker image rm -f ${prefixed}`);
  const id = run(`podman pull -q --authfile ${team}/config.json docker.io/library/python:3.13`);
  run(`docker --config ${team} pull -q ${prefixed}`);
  const layers = (client, image) => run(`${client} image inspect -f '{{.RootFS.Layers}}' ${image}`);
  assert.equal(layers("docker", prefixed), layers("podman", id));
  return id;
}

async function story({ newPage, inspect, step }) {
  const page = await newPage();
  const click = (name) => page.getByRole("button", { name }).or(page.getByRole("link", { name })).first().click();
  const headline = (text) => page.getByRole("heading", { level: 1, name: text }).waitFor();
  const text = (text) => page.getByText(text).first().waitFor();
  async function reloadUntil(shown) {
    const deadline = Date.now() + 90_000;
    while (!(await page.getByText(shown).count())) {
      assert.ok(Date.now() < deadline, `${shown} does not appear`);
      await page.reload();
    }
  }
  async function goToDay(days) {
    writeFileSync("days.new", `+${days}d`);
    renameSync("days.new", "days");
    await page.goto("/ui/adoption");
    await page.getByLabel("Token").fill(readFileSync("roadstead-data/admin-token", "utf8").trim());
    await click("Sign in");
    await page.getByRole("button", { name: "Sign out" }).waitFor();
  }
  async function addRule() {
    await click("Save rule");
    await page.locator(".notice").waitFor();
  }
  const original = pulled("shop");

  await step("the report finds the team that pulls library/python", async () => {
    assert.equal(pulled("data"), original);
    await goToDay(0);
    await reloadUntil(/Switching would affect .* 2 of 2.teams/);
    await click("shop (token)");
    await headline(/^shop \(token\) 1.image to replace$/);
  });
  const teamPage = page.url();

  await step("a rule warns it", async () => {
    await click(/^Add a rule for/);
    await page.getByLabel(/^Warn/).check();
    await click("Preview impact");
    await text(/It would have added a warning to \d+.pulls? by 1.team/); await addRule();
    const headers = (team) => run(`curl -sfI -u ci:${tokens[team]} http://${HOST}/v2/library/python/manifests/3.13`);
    assert.match(headers("shop"), /^warning: 299 - ".*use dhi.io\/python:3.13 instead"/im);
    assert.doesNotMatch(headers("data"), /warning/i);
    assert.equal(pulled("shop"), original);
    await page.goto("/ui/audit");
    await reloadUntil("with the warning");
    await inspect(page, "audit-warning");
  });

  await step("a refusal would break its pulls, so a rule replaces the image from a date", async () => {
    await page.goto(teamPage);
    await click(/^Add a rule for/);
    await page.getByLabel(/^Deny/).check();
    await click("Preview impact");
    await text(/It would have refused \d+.pulls? by 1.team/);
    await inspect(page, "rule-refuse");
    await page.getByLabel(/^Replace/).check();
    await page.getByLabel("Start date").fill(new Date(Date.now() + 3 * 86_400_000).toISOString().slice(0, 10));
    await click("Preview impact");
    await text(/It would have replaced the image in \d+.pulls? by 1.team/);
    await inspect(page, "rule-replace");
    // A replacement that does not exist is questioned.
    await page.getByLabel("Alternative image", { exact: true }).fill("dhi.io/python:3.31");
    await click("Save rule");
    await text("The replacement dhi.io/python:3.31 does not exist.");
    await inspect(page, "rule-doubt");
    await page.getByLabel("Alternative image", { exact: true }).fill("dhi.io/python:3.13");
    await addRule();
    await page.locator("tbody .badge", { hasText: "Scheduled" }).waitFor();
    await inspect(page, "policy-rules");
    assert.equal(pulled("shop"), original);
    await page.goto(teamPage);
    await text(/The next deadline is \d+ \w+/);
    await inspect(page, "team-with-date");
  });

  await step("from that date the team gets the hardened image, and reaches 100 %", async () => {
    await goToDay(9);
    run(`podman image rm -af`);
    const hardened = run(`podman pull -q --tls-verify=false --authfile data/config.json ${HOST}/all/dhi.io/python:3.13`);
    assert.deepEqual([pulled("shop"), pulled("data")], [hardened, original]);
    await page.goto(teamPage);
    await headline("shop (token) Nothing to replace");
    await inspect(page, "team-replaced");
    await click("Adoption");
    await inspect(page, "adoption-rules");
    await click("shop (token)");
    await click("7 days");
    await reloadUntil(/100.% of this team’s pulls in the last 7 days used hardened images/);
    await inspect(page, "team-done");
  });

  await step("a tag moves, and one button puts it back", async () => {
    writeFileSync("move", "");
    while (!existsSync("moved")) await page.reload();
    await goToDay(11);
    assert.notEqual(pulled("data"), original);
    await page.goto("/ui/images/library/python:3.13?registry=1");
    await click(/^Roll back/);
    await page.getByLabel("Reason").fill("the new one crashes");
    await inspect(page, "rule-pin");
    await click("Roll back");
    await headline(/3\.13 Pinned$/);
    await inspect(page, "image-pinned");
    assert.equal(pulled("data"), original);
    await click("Unpin");
    await click(/^Delete the rule/);
    await headline(/3\.13 Serving$/);
  });

  await step("a cooldown holds the new image until it is released", async () => {
    await page.goto("/ui/policy");
    await click("Add a cooldown");
    await page.getByLabel("Images", { exact: true }).fill("**");
    await page.getByLabel("Delay", { exact: true }).fill("3d");
    await click("Preview impact");
    await inspect(page, "rule-cooldown");
    await click("Save rule");
    await text("It would roll 1 tag back to an earlier image at once, such as docker.io/library/python:3.13.");
    await click("Save anyway");
    await page.locator(".notice").waitFor();
    assert.equal(pulled("data"), original);
    await page.goto("/ui/images/library/python:3.13?registry=1");
    await headline(/Newest image in cooldown$/);
    await text("is in cooldown until");
    await inspect(page, "image-held");
    await click(/^Release/);
    await click("Release digest");
    await headline(/Released/);
    assert.notEqual(pulled("data"), original);
  });

  await step("a recall names who has got the image, and takes the tag back", async () => {
    await page.goto("/ui/images/library/python:3.13?registry=1");
    await click("Recall…");
    await text("data (token)");
    await inspect(page, "who");
    await page.getByLabel("Reason").fill("It steals credentials");
    await click("Recall digest");
    await headline(/python@[0-9a-f]{12} Recalled/);
    await text("now serves");
    await inspect(page, "who-recalled");
    assert.equal(pulled("data"), original);
    await page.goto("/ui/images/library/python:3.13?registry=1");
    await headline(/Newest image recalled$/);
    await text(/was recalled by .* “It steals credentials”/);
    await inspect(page, "image-recalled");
  });
}

open(`http://${HOST}`, process.argv[2] === "long").then((browser) => story(browser).finally(browser.close));
