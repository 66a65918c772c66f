// An admin adds a team and its webhook. It runs in the directory of the test. Argument: `long` or nothing.
const assert = require("node:assert/strict");
const { createHmac } = require("node:crypto");
const { once } = require("node:events");
const { readFileSync } = require("node:fs");
const { createServer } = require("node:http");
const { open } = require("./browser");

// The team's chat service. It accepts messages only at its secret path.
const messages = [];
const receiver = createServer(async (request, response) => {
  let body = "";
  for await (const chunk of request) body += chunk;
  const isAccepted = request.url === "/hunter2";
  if (isAccepted) messages.push({ headers: request.headers, body });
  response.writeHead(isAccepted ? 200 : 404).end();
});

async function story({ newPage, inspect, step }) {
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  const chat = `http://127.0.0.1:${receiver.address().port}`;
  const page = await newPage();
  const click = (name) => page.getByRole("button", { name, exact: true }).or(page.getByRole("link", { name, exact: true })).first().click();
  const headline = (name) => page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
  const text = (text) => page.getByText(text).first().waitFor();
  const field = (label) => page.getByLabel(label, { exact: true });
  let secret;

  async function receivesTest(button) {
    await click(button);
    await text("accepted the test message");
    const { headers, body } = messages.pop();
    const hmac = createHmac("sha256", Buffer.from(secret.slice("whsec_".length), "base64"));
    const signature = hmac.update(`${headers["webhook-id"]}.${headers["webhook-timestamp"]}.${body}`).digest("base64");
    assert.equal(headers["webhook-signature"], `v1,${signature}`);
  }

  await step("a new token is offered as a member of a new team", async () => {
    await page.goto("/ui/settings/tokens");
    await page.getByLabel("Token").fill(readFileSync("roadstead-data/admin-token", "utf8").trim());
    await click("Sign in");
    await headline("Tokens");
    await field("Name").fill("shop-ci");
    await page.getByRole("button", { name: "Create token" }).dblclick();
    await headline("Token “shop-ci” Created");

    await click("Teams");
    await text("No teams yet");
    await click("New team");
    await field("Name").fill("shop");
    await field("token:shop-ci").check();
    await field("Members").fill("acme/shop-*");
    await inspect(page, "team-form");
    await click("Create team");
    await text("acme/shop-* and token:shop-ci");
    await inspect(page, "teams");
  });

  await step("the team's webhook receives a test message, signed with the secret that the page shows", async () => {
    await click("Webhooks");
    await click("New webhook");
    await headline("New webhook");
    await field("Name").fill("shop-chat");
    await field("URL").fill(`${chat}/hunter2`);
    await field("shop").check();
    await inspect(page, "webhook-form");
    await click("Create webhook");
    secret = await page.locator("pre", { hasText: /^whsec_/ }).innerText();
    await inspect(page, "webhook-created");
    await receivesTest("Send a test message");
    await inspect(page, "webhooks");
  });

  await step("the webhook is edited without entering its URL again", async () => {
    await click("Edit shop-chat");
    assert.ok(await field("shop").isChecked());
    assert.doesNotMatch(await page.content(), /hunter2/);
    await page.getByLabel("when a tag moves").check();
    await click("Save webhook");
    await text("Also notified when a tag moves");
    await receivesTest("Test shop-chat");
  });

  await step("a test that fails says so", async () => {
    await click("Edit shop-chat");
    await field("New URL").fill(`${chat}/gone`);
    await click("Save webhook");
    await click("Test shop-chat");
    await page.getByRole("alert").getByText("was not delivered").waitFor();
    await inspect(page, "webhook-failed");
  });

  await step("deleting the team warns about its webhook", async () => {
    await click("Teams");
    await click("Delete shop");
    await text(/These webhooks name the team.*“shop-chat”/);
    await inspect(page, "team-delete");
    await click("Delete team “shop”");
    await text("No teams yet");
  });
}

open("http://127.0.0.1:8080", process.argv[2] === "long").then((browser) => story(browser).finally(() => (receiver.close(), browser.close())));
