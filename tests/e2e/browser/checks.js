// A platform engineer requires a check, starts its worker, and deals with an image that fails. It runs in the directory of the test.
// Argument: `long` or nothing.
const assert = require("node:assert/strict");
const { execSync, spawn } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { open } = require("./browser");

const HOST = "127.0.0.1:8080";
const run = (line) => execSync(line, { encoding: "utf8", stdio: "pipe" }).trim();
const pullStatus = () => run(`curl -s -o /dev/null -w '%{http_code}' http://${HOST}/v2/library/alpine/manifests/3.20`);
let worker;

async function story({ newPage, inspect, step }) {
  const page = await newPage();
  const click = (name) => page.getByRole("button", { name }).or(page.getByRole("link", { name })).first().click();
  const headline = (text) => page.getByRole("heading", { level: 1, name: text }).waitFor();
  const text = (text) => page.getByText(text).first().waitFor();
  const tab = async (name) => {
    await page.getByRole("navigation", { name: "Policy" }).getByRole("link", { name }).click();
    await page.locator(".policy-tabs [aria-current]", { hasText: name }).waitFor();
  };
  async function reloadUntil(shown) {
    const deadline = Date.now() + 90_000;
    while (!(await page.getByText(shown).count())) {
      assert.ok(Date.now() < deadline, `${shown} does not appear`);
      await page.reload();
    }
  }

  await step("the Policy page leads to a prefilled form, which previews the impact", async () => {
    assert.equal(pullStatus(), "200");
    await page.goto("/ui/policy");
    await page.getByLabel("Token").fill(readFileSync("roadstead-data/admin-token", "utf8").trim());
    await click("Sign in");
    await click("Require a check");
    await headline("New required check");
    assert.equal(await page.getByLabel("Check name").inputValue(), "signed");
    await page.getByLabel("Images", { exact: true }).fill("docker.io/library/**");
    await page.getByLabel("Start date").fill("");
    await click("Preview impact");
    await page.locator(".verdict").waitFor();
    await inspect(page, "check-form");
  });

  await step("the saved rule leads to the commands that start a worker", async () => {
    await click("Save rule");
    // The form asks again only if the pull above has been recorded by now.
    const confirm = page.getByRole("button", { name: "Save anyway" });
    await page.locator(".notice").or(confirm).waitFor();
    if (await confirm.count()) await confirm.click();
    await text("Create a worker token.");
    await inspect(page, "check-setup");

    const [createToken, runWorker] = await page.locator(".worker-setup pre").allInnerTexts();
    run(createToken);
    const program = `sh -c 'echo no signatures found; exit 1' {image}`;
    worker = spawn("sh", ["-c", `exec ${runWorker.split(" -- ")[0]} -- ${program}`], { stdio: "inherit" });
  });

  await step("the failure is shown with the output of the worker", async () => {
    await reloadUntil("no signatures found");
    await page.getByRole("rowheader", { name: "signed-worker" }).waitFor();
    await inspect(page, "check-failed");
    assert.equal(pullStatus(), "403");
  });

  await step("the held tag is released, and the release is undone", async () => {
    await tab("Withheld images");
    await reloadUntil("Pulls fail.");
    await inspect(page, "policy-withheld");
    await click(/^Release/);
    await page.getByLabel("Reason").fill("Verified by hand");
    await inspect(page, "policy-release");
    await click("Release image");
    await text("No images are withheld");
    assert.equal(pullStatus(), "200");

    await tab("Recalls");
    await text("Verified by hand");
    await inspect(page, "policy-recalls");
    await click(/^Undo:/);
    await click(/^Undo the release/);
    const accept = page.getByRole("button", { name: "Make the change" });
    await page.locator(".notice").or(accept).waitFor();
    if (await accept.count()) await accept.click();
    await text("No recalls or releases");
    assert.equal(pullStatus(), "403");
  });
}

open(`http://${HOST}`, process.argv[2] === "long").then((browser) => story(browser).finally(() => (worker?.kill(), browser.close())));
