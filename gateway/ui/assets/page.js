// Every page can be read, and every form sent, without this script.

/** Listens to events of the elements that match a selector, also of those that htmx adds later. */
function on(type, selector, listener) {
  // Chromium does not send `pointerleave` to a listener of the window.
  document.addEventListener(type, (event) => {
    const element = event.target.closest?.(selector);
    if (element) listener(element, event);
  }, true);
}

// The server writes times in the zone of the browser.
function describeZone() {
  const offsetAt = (seconds) => -Math.round(new Date(seconds * 1000).getTimezoneOffset());
  const week = 7 * 86400;
  const now = Math.floor(Date.now() / 1000);
  let zone = `${offsetAt(now - 160 * week)}`;
  for (let start = now - 160 * week; start < now + 60 * week; start += week) {
    let [before, after] = [start, start + week];
    if (offsetAt(before) === offsetAt(after)) continue;
    while (after - before > 1) {
      const middle = Math.floor((before + after) / 2);
      if (offsetAt(middle) === offsetAt(before)) before = middle;
      else after = middle;
    }
    zone += `~${after}:${offsetAt(after)}`;
  }
  return zone;
}
document.cookie = `roadstead-zone=${describeZone()}; Path=/ui; Max-Age=31536000; SameSite=Lax`;

on("change", "#theme", (select) => {
  document.documentElement.dataset.theme = select.value;
  fetch(select.form.action, { method: "POST", body: new URLSearchParams(new FormData(select.form)), redirect: "manual" });
});

// ---------- Copying ----------
on("click", "[data-copy]", async (button) => {
  const text = button.parentElement.querySelector("pre");
  // The clipboard API exists only over TLS and on loopback addresses.
  if (navigator.clipboard) {
    await navigator.clipboard.writeText(text.textContent);
  } else {
    getSelection().selectAllChildren(text);
    document.execCommand("copy");
  }
  button.textContent = "Copied";
  setTimeout(() => (button.textContent = "Copy"), 2000);
});

// ---------- Search ----------
addEventListener("keydown", (event) => {
  const palette = document.getElementById("palette");
  if (!palette || event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
  event.preventDefault();
  if (palette.togglePopover()) palette.querySelector("input").focus();
});
on("toggle", "#palette", (palette, { newState }) => {
  if (newState === "open") palette.querySelector("input").focus();
});
// A field of one line would join the lines of a pasted log, so that one pull's error could be taken for another's.
on("paste", '[action="/ui/search"] input[name=q]', (_, event) => {
  const text = event.clipboardData.getData("text").trim();
  if (!text.includes("\n")) return;
  event.preventDefault();
  const form = Object.assign(document.createElement("form"), { method: "post", action: "/ui/search", hidden: true });
  form.append(Object.assign(document.createElement("textarea"), { name: "q", value: text }));
  document.body.append(form);
  form.submit();
});
// The form keeps a pasted error out of the address.
on("click", '#hits a[href="/ui/why#pasted"]', (link, event) => {
  event.preventDefault();
  link.closest("#palette").querySelector("form").submit();
});
on("keydown", "#palette", (palette, event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step) return;
  event.preventDefault();
  const stops = [...palette.querySelectorAll("input, a")];
  stops.at((stops.indexOf(document.activeElement) + step) % stops.length).focus();
});

// ---------- A double click sends a form once ----------
let lastSent = {};
on("submit", 'form:has([name="submission"])', (form, event) => {
  if (lastSent.form === form && event.timeStamp - lastSent.at < 2000) return event.preventDefault();
  lastSent = { form, at: event.timeStamp };
});

// ---------- Late answers: after 300 ms, the button says that it works ----------
on("submit", "form", (_, { submitter }) => {
  if (submitter?.dataset.busy) setTimeout(() => {
    submitter.ariaBusy = "true";
    submitter.dataset.idle ??= submitter.textContent;
    submitter.textContent = submitter.dataset.busy;
  }, 300);
});
/** While the next page is late, the headings and rows of this one stand, and its numbers are grey blocks. */
function showLate(isLate) {
  const main = document.getElementById("main");
  main.ariaBusy = isLate ? "true" : null;
  for (const block of main.querySelectorAll(".late")) block.replaceWith(...block.childNodes);
  if (!isLate) return;
  for (const element of main.querySelectorAll("h1, .answer p, td.n, dd")) {
    const block = Object.assign(document.createElement("span"), { className: "late" });
    block.append(...element.childNodes);
    element.append(block);
  }
}
let lateTimer;
function endLate() {
  clearTimeout(lateTimer);
  showLate(false);
}
globalThis.navigation?.addEventListener("navigate", ({ destination, downloadRequest, formData, signal }) => {
  if (destination.sameDocument || downloadRequest !== null || formData) return;
  lateTimer = setTimeout(showLate, 300, true);
  signal.addEventListener("abort", endLate);
});
addEventListener("pagehide", endLate);
addEventListener("pageshow", () => {
  for (const button of document.querySelectorAll("[data-idle]")) {
    button.ariaBusy = null;
    button.textContent = button.dataset.idle;
  }
});

// ---------- Values under the pointer ----------
function showReadout(figure, fraction) {
  const lines = figure.dataset.readouts.split("\n");
  const index = Math.round(fraction * (lines.length - 1));
  const values = lines[index]?.split("|") ?? [];
  figure.classList.toggle("reading", values.length > 0);
  figure.querySelectorAll("[data-readout]").forEach((element, column) => (element.textContent = values[column] ?? ""));
  if (values.length === 0) return;
  const cursor = figure.querySelector(".cursor");
  for (const name of ["x1", "x2"]) cursor.setAttribute(name, `${(100 * index) / Math.max(lines.length - 1, 1)}%`);
}
on("pointermove", ".figure .chart", (chart, { clientX }) => {
  const { left, width } = chart.getBoundingClientRect();
  showReadout(chart.closest(".figure"), (clientX - left) / width);
});
on("pointerleave", ".figure", (figure, { target }) => {
  if (target === figure) showReadout(figure, NaN);
});

on("click", "[data-back]", () => history.back());

// ---------- The connection test ----------
// A typed password goes to a changed address only on request, because the address may have a typo.
on("change", "#field-url", (url, event) => {
  if (url.form.password?.value) event.stopPropagation();
});
// The result of the previous test no longer applies.
on("input", "[data-connection] :is(input, textarea), #field-token_host", (input) => {
  input.form.querySelector('button[value="force"]')?.remove();
  if (input.ariaInvalid) input.parentElement.querySelector(".bad")?.replaceChildren();
  input.ariaInvalid = null;
});

// ---------- The order of upstreams ----------
on("keydown", ".order > li", (row, event) => {
  const index = ["ArrowUp", "ArrowDown"].indexOf(event.key);
  if (!event.altKey || index < 0) return;
  event.preventDefault();
  row.querySelectorAll(".move button")[index]?.click();
});

let dragged;
on("dragstart", ".order > li", (row, { dataTransfer }) => {
  dragged = row;
  dataTransfer.effectAllowed = "move";
  dataTransfer.setData("text/plain", row.querySelector("h3").textContent);
});
on("dragover", ".order > li", (row, event) => {
  if (!dragged || row === dragged) return;
  event.preventDefault();
  row.dataset.drop = +row.dataset.position < +dragged.dataset.position ? "before" : "after";
});
on("dragleave", ".order > li", (row) => delete row.dataset.drop);
on("dragend", ".order > li", () => (dragged = undefined));
on("drop", ".order > li", (row, event) => {
  if (!dragged) return;
  event.preventDefault();
  const button = dragged.querySelector(".move button:enabled");
  button.value = row.dataset.position;
  button.click();
});

// The offer to undo stays for 10 s, and while it is in use.
const undo = document.querySelector("[data-undo]");
if (undo) {
  history.replaceState(null, "", location.pathname);
  setTimeout(() => (undo.hidden = !undo.matches(":hover, :focus-within")), 10000);
}

// ---------- Choosing rows ----------
function sizeText(bytes) {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  while (bytes >= 999.5 && units.length > 1) {
    bytes /= 1000;
    units.shift();
  }
  return `${units[0] === "B" ? bytes : bytes.toPrecision(3)}\u00a0${units[0]}`;
}
function showChosen(form) {
  const chosen = [...form.querySelectorAll("tbody :checked")];
  if (chosen.length === 0) return;
  const sum = (name) => chosen.reduce((sum, box) => sum + Number(box.dataset[name]), 0);
  const [images, them] = chosen.length === 1 ? ["1 image", "it"] : [`${chosen.length} images`, "them"];
  const shared = sum("shared") > 0 ? " Layers that other images use are kept." : "";
  form.querySelector("[data-chosen]").textContent = `${images} selected.`;
  form.querySelector("[data-freed]").textContent = `Purging ${them} frees ${sizeText(sum("bytes") - sum("shared"))}.${shared}`;
  form.querySelector(".loses").textContent = `Purge ${images}…`;
}
let lastChosen;
let hasShift = false;
// Not every browser reports Shift in the click that Space causes.
for (const type of ["keyup", "pointerup"]) on(type, ".choosing", (_, { shiftKey }) => (hasShift = shiftKey));
on("change", ".choosing tbody input", (box) => {
  const boxes = [...box.form.querySelectorAll("tbody input")];
  const ends = [boxes.indexOf(box), Math.max(boxes.indexOf(lastChosen), 0)];
  if (hasShift) for (const other of boxes.slice(Math.min(...ends), Math.max(...ends) + 1)) other.checked = box.checked;
  lastChosen = box;
  showChosen(box.form);
});
