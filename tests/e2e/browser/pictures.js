// Takes the pictures for the README and the documentation, from the demo.
const { open } = require("./browser");

const { ROADSTEAD_URL: url, ROADSTEAD_TOKEN: token, ROADSTEAD_SCREENSHOTS: directory } = process.env;
// The zone of the demo's fleet, in which it is 16:00 now. The names of these zones have the opposite sign.
const hoursAhead = ((16 + 36 - new Date().getUTCHours()) % 24) - 12;
const timezoneId = `Etc/GMT${hoursAhead > 0 ? "-" : "+"}${Math.abs(hoursAhead)}`;

async function pictures({ newPage, step }) {
  const page = await newPage({ timezoneId, reducedMotion: "reduce" });
  const headline = (name) => page.getByRole("heading", { level: 1, name }).waitFor();
  async function take(name, colorScheme, fullPage = true) {
    await page.waitForLoadState();
    await page.emulateMedia({ colorScheme });
    // The pages use the font of the system. This one is closer to those of desktops than that of a server.
    await page.evaluate(() => document.documentElement.style.setProperty("--sans", "Inter, system-ui"));
    await page.mouse.move(0, 0);
    await page.screenshot({ path: `${directory || "."}/${name}.png`, fullPage, caret: "initial" });
  }

  await step("the overview", async () => {
    await page.goto("/ui/");
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
    await headline("Overview Nothing needs attention");
    await take("overview", "light");
  });

  await step("the images", async () => {
    await page.goto("/ui/images");
    await take("images", "dark", false);
  });

  await step("the policy", async () => {
    await page.goto("/ui/policy");
    await headline(/^Policy/);
    await take("policy", "light");
  });

  await step("a pull that a rule has refused", async () => {
    await page.goto("/ui/why?q=library/node:16");
    await headline("Pull diagnosis Failed");
    await take("why", "light");
  });
}

open(url).then((browser) => pictures(browser).finally(browser.close));
