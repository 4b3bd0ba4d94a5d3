// Loads deferred fragments, refreshes live parts, and shows that a page is loading.
// All markup comes from the server, which escapes it.
"use strict";

const main = document.querySelector("main");
const busy = document.getElementById("busy");

/** The markup of each live part as the server last sent it. */
const shown = new Map([...main.querySelectorAll("[data-live]")].map((part) => [part.id, part.innerHTML]));

const parse = (text) => new DOMParser().parseFromString(text, "text/html");

function loadDeferred(root) {
  root.querySelectorAll("[data-load]").forEach(async (placeholder) => {
    try {
      const response = await fetch(placeholder.dataset.load);
      placeholder.replaceChildren(...parse(await response.text()).body.childNodes);
    } catch {
      placeholder.textContent = "This could not be loaded. Is farshore ui still running?";
    }
  });
}

function update(page) {
  const focused = document.activeElement.id;
  for (const fresh of page.querySelectorAll("[data-live]")) {
    if (shown.get(fresh.id) === fresh.innerHTML) continue;
    shown.set(fresh.id, fresh.innerHTML);
    const part = document.getElementById(fresh.id);
    const open = [...part.querySelectorAll("details")].map((details) => details.open);
    part.replaceChildren(...fresh.childNodes);
    part.querySelectorAll("details").forEach((details, at) => (details.open = open[at]));
    loadDeferred(part);
  }
  if (focused && document.activeElement.id !== focused) {
    document.getElementById(focused)?.focus({ preventScroll: true });
  }
  document.title = page.title;
}

async function refresh() {
  for (let pause = main.dataset.refresh; pause; ) {
    await new Promise((resolve) => setTimeout(resolve, Number(pause)));
    if (document.hidden) continue;
    const response = await fetch(location.href, { signal: AbortSignal.timeout(40000) }).catch(() => null);
    const text = response?.ok ? await response.text().catch(() => null) : null;
    document.getElementById("offline").hidden = text !== null;
    main.classList.toggle("stale", text === null);
    if (text === null) continue;
    const page = parse(text);
    update(page);
    pause = page.querySelector("main").dataset.refresh;
  }
}

/** Suggests folders for the line of `paths` that has the cursor. */
function completePaths(paths, suggestions) {
  let asked = 0;
  const line = () => paths.value.slice(0, paths.selectionStart).split("\n").length - 1;
  async function suggest() {
    const [number, path] = [++asked, paths.value.split("\n")[line()].trim()];
    const response = await fetch(`./complete?${new URLSearchParams({ path })}`).catch(() => null);
    const text = response?.ok ? await response.text() : "";
    if (number === asked) suggestions.replaceChildren(...parse(text).body.childNodes);
  }
  paths.addEventListener("input", suggest);
  suggestions.addEventListener("click", (event) => {
    const [path, lines, at] = [event.target.closest("button")?.value, paths.value.split("\n"), line()];
    if (!path) return;
    lines[at] = path;
    paths.value = lines.join("\n");
    paths.selectionStart = paths.selectionEnd = lines.slice(0, at + 1).join("\n").length;
    paths.focus();
    suggest();
  });
}

document.addEventListener("submit", () => (busy.hidden = false));
document.addEventListener("click", (event) => {
  const link = event.target.closest("a[href]:not([data-download])");
  const opensHere = link && !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
  if (opensHere && link.href.split("#")[0] !== location.href.split("#")[0]) busy.hidden = false;
});
addEventListener("pageshow", () => (busy.hidden = true));

document.addEventListener("keydown", (event) => {
  const search = document.getElementById("search");
  if (event.key === "Escape") busy.hidden = true;
  if (event.key === "/" && search && !event.target.matches("input, select")) {
    event.preventDefault();
    search.focus();
  }
});

if (document.getElementById("paths")) completePaths(...["paths", "suggestions"].map((id) => document.getElementById(id)));
// All links and forms of a page are for one snapshot, so its menu must never show another.
document.querySelector(".heading select")?.addEventListener("change", (event) => event.target.form.requestSubmit());
// The button of a preview would act on the earlier answers.
main.addEventListener("input", () => document.getElementById("preview")?.remove());
document.getElementById("print")?.addEventListener("click", () => print());
loadDeferred(main);
refresh();
