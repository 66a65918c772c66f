// An operator's first hour with the web interface. Arguments: the directory of the test, and `long` or nothing.
const assert = require("node:assert/strict");
const { spawnSync } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { open } = require("./browser");

const [work, length] = process.argv.slice(2);
const HOST = "127.0.0.1:8080";

async function story({ newPage, inspect, step }) {
  const page = await newPage();
  const click = (name, on = page) => on.getByRole("button", { name }).or(on.getByRole("link", { name })).first().click();
  const headline = (text, on = page) => on.getByRole("heading", { level: 1, name: text }).waitFor();
  const order = (on = page) => on.locator(".order h3").allInnerTexts();
  let token, printed;

  function pull(registry, image) {
    const source = `docker://${HOST}/virtual_registries/container/${registry}/${image}`;
    const args = ["copy", "--quiet", "--src-tls-verify=false", `--src-creds=ci:${token}`, source, `dir:${work}/pulled`];
    return spawnSync("skopeo", args, { encoding: "utf8" });
  }
  function pulls(registry, image) {
    const { status, stderr } = pull(registry, image);
    assert.equal(status, 0, stderr);
  }

  await step("the address of the gateway leads a browser to the sign-in", async () => {
    await page.goto("/");
    await headline(`Sign in to ${HOST}`);
    await page.getByLabel("Token").fill("rst_wrong");
    await click("Sign in");
    await page.getByText("unknown, revoked or expired").waitFor();
    await inspect(page, "sign-in");
  });

  await step("the link of the first start signs in", async () => {
    await page.goto(readFileSync(`${work}/banner`, "utf8").match(/http:\S+\/ui\/sign-in\S+/)[0]);
    await headline("Overview Nothing needs attention");
    await page.getByRole("heading", { name: "Get started" }).waitFor();
    await page.locator("pre", { hasText: "client-config install docker" }).waitFor();
    await inspect(page, "overview-empty");
  });

  await step("the first steps create a token", async () => {
    await click("Create a token");
    token = await page.locator("pre", { hasText: /^rst_/ }).first().innerText();
    await inspect(page, "token-created");
  });

  await step("a registry with the four public upstreams", async () => {
    await page.goto("/ui/registries");
    await click("New registry");
    await page.getByLabel("Name", { exact: true }).fill("ci");
    await page.getByLabel("Docker Hardened Images").check();
    await page.getByLabel("Username for dhi.io").fill("user");
    await page.getByLabel("Token for dhi.io").fill("revoked");
    await inspect(page, "registry-new");
    await click("Create registry");
    await headline("ci 4 upstreams");
    assert.deepEqual(await order(), ["docker-hub", "mcr", "quay", "dhi"]);
  });

  await step("upstreams move by button, by key and by dragging, and a move can be undone", async () => {
    const moved = (from, to) => page.getByText(`Moved from position ${from} to ${to}.`).waitFor();
    await click("Move dhi up");
    await moved(4, 3);
    await page.locator('[aria-label="Move dhi up"]:focus').waitFor();
    await page.waitForLoadState();
    await page.keyboard.press("Alt+ArrowUp");
    await moved(3, 2);
    await Promise.all([page.waitForEvent("load"), click("Undo move")]);
    assert.deepEqual(await order(), ["docker-hub", "mcr", "dhi", "quay"]);
    await page.locator(".order .place").nth(2).dragTo(page.locator(".order .place").first());
    await moved(3, 1);
    await inspect(page, "registry");
    assert.deepEqual(await order(), ["dhi", "docker-hub", "mcr", "quay"]);
  });

  await step("a refused password appears on the open overview when it refreshes itself", async () => {
    await page.goto("/ui/");
    printed = pull(2, "dhi.io/python:3.13").stderr;
    assert.match(printed, /502/);
    await page.waitForResponse(/\/ui\/status$/, { timeout: 60_000 });
    await headline("Overview Needs attention");
    await page.getByText("Upstream dhi refuses its credentials.").waitFor();
    await inspect(page, "overview");
  });

  await step("and replaced from there, with a live test", async () => {
    await click("Replace the password");
    await headline("dhi Credentials rejected");
    await inspect(page, "upstream-refused");
    const password = page.getByLabel("Password or token");
    await password.fill("{\n}");
    assert.equal(await password.inputValue(), "{\n}", "a key keeps its line breaks");
    assert.equal(await password.evaluate((field) => getComputedStyle(field).webkitTextSecurity), "disc");
    await password.fill("secret");
    await page.keyboard.press("Tab");
    await headline("dhi Test passed");
    await page.locator("#test").getByText(/^until \d+ \w+ \d{4}$/).waitFor();
    await inspect(page, "upstream-tested");
    const startsATest = await page.locator("#field-url").evaluate((field) => {
      let hasArrived = false;
      field.addEventListener("change", () => (hasArrived = true));
      field.dispatchEvent(new Event("change", { bubbles: true }));
      return hasArrived;
    });
    assert.equal(startsATest, false, "a changed address does not get the typed password");
    await click("Test and save");
    await headline("dhi No known problems");
  });

  await step("the first pull appears on the open overview", async () => {
    await page.goto("/ui/");
    await page.getByText("Waiting for the first pull").waitFor();
    pulls(2, "dhi.io/python:3.13");
    await page.getByText("The first pull has arrived").waitFor();
    pulls(2, "dhi.io/python:3.13");
    await page.reload();
    await headline("Overview Nothing needs attention");
    await inspect(page, "overview-well");
  });

  await step("the search finds the image while its name is typed", async () => {
    pulls(1, "library/alpine:3.20");
    await page.keyboard.press("Control+k");
    await page.keyboard.type("alpi");
    await page.locator("#hits").getByRole("link", { name: "alpine" }).first().waitFor();
    await inspect(page, "search");
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await headline("alpine");
    await inspect(page, "image");
  });

  await step("the image is deleted", async () => {
    await page.goto("/ui/images");
    await page.getByLabel("Select docker.io/library/alpine").check();
    await inspect(page, "images");
    await click(/^Purge/);
    await headline(/^Purge/);
    await inspect(page, "question");
    await click(/^Purge/);
    await page.locator(".notice").waitFor();
    assert.equal(await page.locator("table").getByText("alpine").count(), 0);
  });

  await step("the text that the client printed explains its failed pull", async () => {
    await page.keyboard.press("Control+k");
    await page.keyboard.insertText(printed);
    await click("Explain this error");
    await page.getByText("The pull failed because “dhi” rejected Roadstead’s credentials.").waitFor();
    assert.match(new URL(page.url()).search, /^\?q=\w+$/);
    await click("Why did my pull fail?");
    await page.getByLabel("Paste the client’s error message").fill(printed);
    await click("Explain the failure");
    await page.getByText("The pull failed because “dhi” rejected Roadstead’s credentials.").waitFor();
    await inspect(page, "why");
  });

  await step("a pasted log keeps its lines", async () => {
    await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await page.goto("/ui/images");
    const log = `Status: Downloaded newer image for alpine:3.20\n${printed.trim()}`;
    await page.evaluate((text) => navigator.clipboard.writeText(text), log);
    await page.getByLabel("Search images").focus();
    const sent = page.waitForRequest((request) => request.isNavigationRequest() && request.url().endsWith("/ui/search"));
    await page.keyboard.press("Control+v");
    assert.equal(new URLSearchParams((await sent).postData()).get("q").replaceAll("\r", ""), log);
    await page.getByText("The pull failed because “dhi” rejected Roadstead’s credentials.").waitFor();
  });

  await step("on a phone, a form shows its warning or its mistake without scrolling", async () => {
    async function isShownOnPhone(name, submit, text) {
      await page.setViewportSize({ width: 390, height: 800 });
      await submit();
      const shown = await page.getByText(text).first().elementHandle();
      await page.waitForFunction((element) => element.getBoundingClientRect().top < innerHeight && scrollY > 0, shown);
      await inspect(page, name);
    }
    await page.goto("/ui/policy/rule?effect=deny");
    await page.getByLabel("Images", { exact: true }).fill("unknown.example/app");
    await isShownOnPhone("rule-warning", () => click("Save rule"), "No upstream serves the host");
    await page.goto("/ui/upstreams/1");
    await page.getByLabel("New filter").fill("refuse library/alpine");
    await isShownOnPhone("filter-invalid", () => click("Add filter…"), "Correct the marked field");
  });

  await step("all other pages", async () => {
    const settings = await page.goto("/ui/settings").then(() => page.locator(".filters a").evaluateAll((links) => links.map((link) => link.pathname)));
    const others = ["adoption", "adoption/team?name=anonymous", "policy", "policy/withheld", "policy/checks", "policy/recalls", "policy/rule", "policy/rule?effect=pin", "cluster", "audit", "upstreams", "registries/2/add", "registries/2/add?kind=ecr", "registries/2/edit", "registries/2/warm-up", "images?q=none", "settings/teams/form", "settings/webhooks/form", "settings/tokens/worker", "settings/tokens/2/rotate", "settings/groups", "docs/search?q=rotate+token", "docs/reference/limits.md", ["docs", "SECURITY.md"].join("/"), "help", "gone"];
    for (const path of [...others.map((path) => `/ui/${path}`), ...settings]) {
      assert.equal((await page.goto(path)).status(), path === "/ui/gone" ? 404 : 200, path);
      await inspect(page, path.slice("/ui/".length).replace(/\W+/g, "-"));
    }
  });

  await step("while a page is late, the numbers of the last one are grey blocks", async () => {
    await page.goto("/ui/images");
    await page.route("/ui/cluster", () => {}, { times: 1 });
    // Playwright would wait for the navigation, so the page itself watches it and stops it.
    const late = await page.evaluate(() => new Promise((resolve) => {
      const main = document.getElementById("main");
      const state = () => ({ height: main.offsetHeight, blocks: main.querySelectorAll(".late").length });
      const before = state();
      const observer = new MutationObserver(() => {
        const during = state();
        observer.disconnect();
        stop();
        resolve({ before, during, after: state() });
      });
      observer.observe(main, { attributeFilter: ["aria-busy"] });
      document.querySelector('#nav [href="/ui/cluster"]').click();
    }));
    assert.ok(late.during.blocks > 2);
    assert.equal(late.during.height, late.before.height);
    assert.deepEqual(late.after, late.before);
    await page.evaluate(() => showLate(true));
    await inspect(page, "late");
  });

  await step("the audit log shows a period in the zone of the browser, also in summer time", async () => {
    const berlin = await newPage({ timezoneId: "Europe/Berlin", storageState: await page.context().storageState() });
    await berlin.goto("/ui/");
    await berlin.goto("/ui/audit");
    const year = new Date().getFullYear() - 1;
    await berlin.getByLabel("From").fill(`${year}-01-15T08:00`);
    await berlin.getByLabel("To (").fill(`${year}-07-15T08:00`);
    await click("Apply filters", berlin);
    await berlin.getByText(`between 15 Jan ${year} 08:00:00 UTC+1 and 15 Jul ${year} 08:00:00 UTC+2`).waitFor();

    await berlin.getByLabel("To (").fill("");
    await click("Apply filters", berlin);
    await berlin.getByRole("table").waitFor();
    await inspect(berlin, "audit-period");
    const [download] = await Promise.all([berlin.waitForEvent("download"), click("Download CSV", berlin)]);
    assert.match(readFileSync(await download.path(), "utf8"), /^\uFEFFtime,who,what,.*\r\n\d{4}-/);
  });

  await step("without JavaScript, a token signs in and an upstream moves", async () => {
    const plain = await newPage({ javaScriptEnabled: false });
    await plain.goto("/ui/registries/2");
    await plain.getByLabel("Token").fill(readFileSync(`${work}/data/admin-token`, "utf8").trim());
    await click("Sign in", plain);
    await click("Move dhi down", plain);
    await plain.getByText("Moved from position 1 to 2.").waitFor();
  });

  await step("a reader sees no button that changes something, and is told why", async () => {
    await click("Sign out");
    await page.getByLabel("Token").fill(token);
    await click("Sign in");
    await click("Registries");
    await page.getByText("You need the maintainer role to make changes.").waitFor();
    assert.equal(await page.locator("main form[method=post]").count(), 0);
    assert.equal(await page.getByRole("link", { name: "Audit log" }).count(), 0);
    await page.goto("/ui/audit");
    await headline("Access denied");
    await inspect(page, "denied");
  });
}

open(`http://${HOST}`, length === "long").then((browser) => story(browser).finally(browser.close));
