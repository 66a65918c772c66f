// Inspects the HTML report of a load test. Argument: its path.
const { open } = require("./browser");

const address = `file://${process.argv[2]}`;
open(address, true).then(async ({ newPage, inspect, step, close }) => {
  const page = await newPage();
  await step("the report", () => page.goto(address).then(() => inspect(page, "report"))).finally(close);
});
