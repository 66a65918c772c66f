// A browser that reports what no page may do: an error, a request to another origin, a violation of axe, or a horizontal scroll bar.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const ALL_VIEWS = [390, 1100, 1600].flatMap((width) => ["light", "dark"].map((theme) => ({ width, theme })));
const NARROW_VIEW = [{ width: 390, theme: "dark" }];

exports.open = async (origin, isLong) => {
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath });
  const faults = [];

  async function newPage(options = {}) {
    const context = await browser.newContext({ baseURL: origin, viewport: { width: 1100, height: 800 }, ...options });
    context.setDefaultTimeout(60_000);
    context.on("request", (request) => request.url().startsWith(origin) || faults.push(`request to ${request.url()}`));
    context.on("weberror", (error) => faults.push(error.error().message));
    // Pages with an error status are part of the story.
    context.on("console", (line) => line.type() === "error" && !line.text().includes("status of 4") && faults.push(line.text()));
    return context.newPage();
  }

  async function inspect(page, name) {
    await page.waitForLoadState();
    await page.evaluate(axe.source);
    for (const { width, theme } of isLong ? ALL_VIEWS : NARROW_VIEW) {
      await page.setViewportSize({ width, height: 800 });
      await page.emulateMedia({ colorScheme: theme, reducedMotion: "reduce" });
      const directory = process.env.ROADSTEAD_SCREENSHOTS;
      if (directory) await page.screenshot({ path: `${directory}/${name}-${width}-${theme}.png`, fullPage: true, caret: "initial" });
      const { violations } = await page.evaluate(() => axe.run({ resultTypes: ["violations"], preload: false }));
      faults.push(...violations.map(({ id, nodes }) => `${name} at ${width}, ${theme}: ${id} in ${nodes[0].html}`));
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) faults.push(`${name} is wider than ${width}`);
    }
    await page.setViewportSize({ width: 1100, height: 800 });
  }

  async function step(title, action) {
    try {
      await action();
      assert.deepEqual(faults, []);
      console.log(`   ok      ${title}`);
    } catch (error) {
      console.log(`   FAILED  ${title}`);
      for (const page of browser.contexts().flatMap((context) => context.pages())) {
        console.log(page.url(), await page.locator("main").innerText());
      }
      throw error;
    }
  }

  return { newPage, inspect, step, close: () => browser.close() };
};
