// A responder finds a digest, recalls it and exports who pulled it. It runs in the directory of the test. Argument: `long` or nothing.
const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { open } = require("./browser");

const HOST = "127.0.0.1:8080";
const run = (line) => execSync(line, { encoding: "utf8", stdio: "pipe" }).trim();
const tokens = Object.fromEntries(["shop", "data"].map((team) => [team, JSON.parse(run(`roadstead token create ${team} --output json`)).token]));

// Requests the manifest as a team, and returns the status and the digest of the response.
function pull(team) {
  const headers = run(`curl -s -o /dev/null -D - -u ci:${tokens[team]} http://${HOST}/v2/library/alpine/manifests/3.20`);
  return { status: headers.split(" ")[1], digest: headers.match(/^docker-content-digest: (\S+)/im)?.[1] };
}

async function story({ newPage, inspect, step }) {
  const page = await newPage();
  const click = (name) => page.getByRole("button", { name }).or(page.getByRole("link", { name })).first().click();
  const headline = (text) => page.getByRole("heading", { level: 1, name: text }).waitFor();
  const text = (text) => page.getByText(text).first().waitFor();
  async function search(query) {
    await page.goto("/ui/images");
    await page.getByLabel("Search images").fill(query);
    await page.keyboard.press("Enter");
  }
  async function reloadUntil(shown) {
    const deadline = Date.now() + 90_000;
    while (!(await page.getByText(shown).count())) {
      assert.ok(Date.now() < deadline, `${shown} does not appear`);
      await page.reload();
    }
  }
  const { digest } = pull("shop");
  const short = digest.slice("sha256:".length).slice(0, 12);

  await step("a short digest leads to the teams that pulled it", async () => {
    assert.equal(pull("data").digest, digest);
    await page.goto("/ui/images");
    await page.getByLabel("Token").fill(readFileSync("roadstead-data/admin-token", "utf8").trim());
    await click("Sign in");
    await headline("Images");
    await reloadUntil("alpine");
    await search(short);
    await headline(`Digest ${short}`);
    await reloadUntil("Pulled by 2 teams");
    await inspect(page, "incident-found");
  });

  await step("the recall stops further pulls", async () => {
    await page.getByLabel("Reason").fill("Steals credentials");
    await click("Recall digest");
    await headline(`Digest ${short} Recalled`);
    await text("All gateways have confirmed the change.");
    await text("docker.io/library/alpine is held after a recall.");
    await inspect(page, "incident-recalled");
    assert.equal(pull("shop").status, "403");
  });

  await step("the CSV file lists both teams", async () => {
    const [download] = await Promise.all([page.waitForEvent("download"), click("Download CSV")]);
    const rows = readFileSync(await download.path(), "utf8").trim().split("\r\n").map((row) => row.split(","));
    const served = rows.filter((row) => row.at(-1) === "served");
    assert.deepEqual(served.map((row) => [row[1], row[5]]), [["token:data", digest], ["token:shop", digest]]);
  });

  await step("the list and the page of the image show the recall", async () => {
    await page.goto("/ui/images?status=recalled");
    await reloadUntil("1 tag recalled");
    await inspect(page, "incident-list");
    await click("docker.io/library/alpine");
    await headline(/alpine:3\.20 Recalled$/);
    await text(/was recalled by .* “Steals credentials”/);
    await page.getByRole("row", { name: short }).getByRole("link", { name: "2 teams" }).waitFor();
    await inspect(page, "incident-image");
    await page.locator(".image-actions summary").click();
    await click("Show who pulled this image");
    await page.getByRole("heading", { name: "Who pulled", exact: true }).waitFor();
    await inspect(page, "incident-clients");
  });

  await step("a search that cannot answer says so", async () => {
    await search("CVE-2027-1234");
    await headline("CVE-2027-1234 Incomplete results");
    await inspect(page, "incident-unscanned");
    await search("sha256:0123456789ab");
    await text("This does not mean that nobody pulled the image.");
    await inspect(page, "incident-unknown");
  });
}

open(`http://${HOST}`, process.argv[2] === "long").then((browser) => story(browser).finally(browser.close));
