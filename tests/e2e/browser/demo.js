// Takes the tour of the demo, and does what each step of docs/start/demo.md says.
const assert = require("node:assert/strict");
const { open } = require("./browser");

const { ROADSTEAD_URL: url, ROADSTEAD_TOKEN: token } = process.env;

async function story({ newPage, inspect, step }) {
  const page = await newPage();
  const tour = page.getByRole("region", { name: "Tour of the demo" });
  const content = page.locator("main > :not(.tour)");
  const click = (name) => content.getByRole("button", { name }).or(content.getByRole("link", { name })).first().click();
  const headline = (name) => page.getByRole("heading", { level: 1, name }).waitFor();
  const row = (name) => content.getByRole("row", { name }).first();
  async function go(link, title) {
    await tour.getByRole("link", { name: link, exact: true }).click();
    await tour.getByText(title, { exact: true }).waitFor();
  }
  async function reloadUntilListedFirst(digest) {
    const latest = page.getByRole("region", { name: "Digests" }).locator("tbody tr").first();
    const deadline = Date.now() + 90_000;
    while (!(await latest.innerText()).includes(digest)) {
      assert.ok(Date.now() < deadline, `${digest} is not the first digest`);
      await page.reload();
    }
  }
  let compromised, corrected, pullHistory;

  await step("the tour starts on a healthy fleet", async () => {
    await page.goto("/ui/");
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
    await headline("Overview Nothing needs attention");
    await click("Take the tour");
    await tour.getByText("Start with a healthy fleet").waitFor();
    await row(/Last 30 days [\d.]+\sTB/).waitFor();
    await page.locator(".chart").hover();
    await page.locator(".reading").waitFor();
  });

  await step("the advisory names the digest that is being served", async () => {
    await go("Next", "Read the advisory");
    [compromised, corrected] = await tour.locator("code").allInnerTexts();
    await row(compromised).getByText("Serving").waitFor();
    await inspect(page, "demo-advisory");
  });

  await step("the visitor finds the affected teams, and recalls the digest", async () => {
    await go("Next", "Find out who pulled it, and recall it");
    await row("acme/platform/").waitFor();
    await page.getByLabel("Reason").fill("Steals CI credentials");
    await click("Recall digest");
    await headline(`Digest ${compromised} Recalled`);
    await inspect(page, "demo-recalled");
  });

  await step("running pipelines get the earlier image", async () => {
    await go("Next", "Check that pipelines keep running");
    pullHistory = page.url().replace(/&tour=\d+/, "");
    await reloadUntilListedFirst(await tour.locator("code").innerText());
    await inspect(page, "demo-pipelines");
  });

  await step("the corrected image is held", async () => {
    await go("Next", "Find the corrected image");
    await reloadUntilListedFirst(corrected);
    await row(corrected).getByText(/acceptance/).waitFor();
    await inspect(page, "demo-held");
  });

  await step("pipelines get the corrected image once the repository is accepted", async () => {
    await go("Next", "Close the incident");
    await content.getByRole("link", { name: /^Accept.*golang/ }).click();
    await headline(/^Accept .*golang$/);
    await row(corrected).waitFor();
    await inspect(page, "demo-accept");
    await click("Accept repository");
    await content.getByText("Accepted docker.io/library/golang").waitFor();
    assert.equal(await content.getByRole("link", { name: /^Accept.*golang/ }).count(), 0);
    await page.goto(pullHistory);
    await reloadUntilListedFirst(corrected);
  });

  await step("the visitor can go back", async () => {
    await go("Next", "Prevent the next one");
    await go("Next", "Find out why a pull failed");
    await go("Previous", "Prevent the next one");
    await headline("Policy");
    await go("Next", "Find out why a pull failed");
  });

  await step("a suggested rule shows its impact", async () => {
    await go("Next", "Move teams to hardened images");
    await page.getByRole("region", { name: "Images to replace" }).getByRole("link", { name: /rule/ }).first().click();
    await page.getByRole("radio", { name: /^Replace/, checked: true }).waitFor();
    await content.getByText(/\d+ teams/).first().waitFor();
    await inspect(page, "demo-impact");
  });

  await step("the audit log has the recall, and the tour ends", async () => {
    await go("Next", "Look around");
    await row("Steals CI credentials").waitFor();
    await tour.getByRole("link", { name: "Finish" }).click();
    await headline("Overview");
    await page.goto("/ui/policy");
    assert.equal(await tour.count(), 0);
  });
}

open(url, process.argv[2] === "long").then((browser) => story(browser).finally(browser.close));
