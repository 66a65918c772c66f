// Takes the pictures of the README. Argument: the time zone.
const { execSync, spawnSync } = require("node:child_process");
const { open } = require("./browser");

const { ROADSTEAD_TOKEN: token, ROADSTEAD_SCREENSHOTS: directory } = process.env;
const HOST = "127.0.0.1:8080";

async function pictures({ newPage, step }) {
  const page = await newPage({ timezoneId: process.argv[2], reducedMotion: "reduce" });
  const headline = (name) => page.getByRole("heading", { level: 1, name }).waitFor();
  async function take(name, colorScheme) {
    await page.waitForLoadState();
    await page.emulateMedia({ colorScheme });
    // The pages use the font of the system. This one is closer to those of desktops than that of a server.
    await page.evaluate(() => document.documentElement.style.setProperty("--sans", "Inter, system-ui"));
    await page.mouse.move(0, 0);
    await page.screenshot({ path: `${directory || "."}/${name}.png`, fullPage: true, caret: "initial" });
  }

  await step("the overview", async () => {
    await page.goto("/ui/");
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
    await headline(/saved/);
    await take("overview", "light");
  });

  await step("the images", async () => {
    await page.goto("/ui/images");
    await take("images", "dark");
  });

  await step("a pull that fails because the upstream has revoked the password", async () => {
    execSync("roadstead upstream update dhi --username user --password-stdin", { input: "revoked" });
    const source = `docker://${HOST}/all/dhi.io/golang:1.25`;
    const { stderr } = spawnSync("skopeo", ["copy", "--src-tls-verify=false", `--src-creds=ci:${token}`, source, "dir:pulled"], { encoding: "utf8" });
    await page.goto("/ui/why");
    await page.locator("main textarea").fill(stderr);
    await page.getByRole("button", { name: "Explain" }).click();
    await headline(/password/);
    await take("why", "light");
  });
}

open(`http://${HOST}`).then((browser) => pictures(browser).finally(browser.close));
