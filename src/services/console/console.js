// Pages work without this script. It refreshes live sections, makes dialogs modal, and shows form errors and
// confirmations in place. All HTML is rendered and escaped by the server. This script never builds HTML from text.
"use strict";

const RENEW_MS = 2000;
const NEEDS_CONFIRMATION = 428;
const FOCUSABLE = "a, button, input, select, [tabindex]";
const SCROLLABLE = ".scroll, .sortable thead";

const byId = (id) => document.getElementById(id);
let isPaused = false;

/** Fetches and parses a page. Throws the server's error message if the request fails. */
async function load(url, options = {}) {
  const unanswered = () => Promise.reject(new Error("The broker that serves this console is not responding."));
  const response = await fetch(url, { signal: AbortSignal.timeout(30000), ...options }).catch(unanswered);
  const text = await response.text().catch(unanswered);
  const page = new DOMParser().parseFromString(text, "text/html");
  if (response.status === NEEDS_CONFIRMATION) return { page };
  // A redirect means that the change succeeded, even if the target page returns an error.
  if (response.ok || response.redirected) return { page, url: response.url };
  throw new Error((page.getElementById("problem") ?? page.querySelector("h1"))?.textContent ?? text);
}

function togglePause() {
  isPaused = !isPaused;
  byId("pause").classList.toggle("paused", isPaused);
  byId("pause").firstElementChild.textContent = isPaused ? "Resume updates" : "Pause updates";
}

/** Runs `step` periodically while the page is visible and not paused. Shows a banner if `step` fails. */
function repeat(step, everyMs) {
  const [stale, pause] = [byId("stale"), byId("pause")];
  let renewed = new Date();
  pause.hidden = false;
  pause.addEventListener("click", togglePause);
  const turn = async () => {
    const began = performance.now();
    if (!isPaused && !document.hidden) {
      try {
        await step();
        [renewed, stale.hidden] = [new Date(), true];
      } catch (error) {
        const text = `Last updated at ${renewed.toISOString().slice(11, 19)} UTC. ${error.message}`;
        if (stale.textContent !== text) stale.textContent = text;
        stale.hidden = false;
      }
    }
    // Poll less often if the page is slow to load.
    setTimeout(turn, Math.max(everyMs, 4 * Math.min(performance.now() - began, 2500)));
  };
  setTimeout(turn, everyMs);
}

/** Identifies a control by its link, form or label. Its position is not stable, because rows come and go. */
const identity = (control) =>
  control.href ?? control.form?.innerHTML ?? control.popoverTargetElement?.id ?? control.ariaLabel;

/** Replaces the content of a live section, preserving the user's selection, focus and scroll position. */
function replace(part, fresh) {
  const selection = getSelection();
  if (!fresh || part.isEqualNode(fresh) || (!selection.isCollapsed && selection.containsNode(part, true))) return;
  // The user may be filling in a form.
  if (part.querySelector("dialog[open]")) return;
  const focused = document.activeElement;
  const twins = () => [...part.querySelectorAll(FOCUSABLE)].filter((it) => identity(it) === identity(focused));
  const place = twins().indexOf(focused);
  const scrolled = [...part.querySelectorAll(SCROLLABLE)].map((it) => it.scrollLeft);
  part.replaceChildren(...fresh.childNodes);
  part.querySelectorAll(SCROLLABLE).forEach((it, at) => (it.scrollLeft = scrolled[at] ?? 0));
  twins()[place]?.focus({ preventScroll: true });
}

async function renew() {
  const { page } = await load(location.href);
  for (const part of document.querySelectorAll("[data-live]")) replace(part, page.getElementById(part.id));
}

/** Shows a confirmation page in a dialog, so that canceling it keeps what the user has typed. */
function showConfirmation(page) {
  const [outdated, confirmation] = [byId("confirmation"), page.getElementById("confirmation")];
  if (outdated) {
    outdated.replaceWith(confirmation);
  } else {
    const title = page.querySelector("h1").textContent;
    const dialog = Object.assign(document.createElement("dialog"), { className: "dialog", ariaLabel: title });
    const heading = Object.assign(document.createElement("strong"), { className: "dialog-title", textContent: title });
    dialog.append(heading, confirmation);
    dialog.addEventListener("close", () => dialog.remove());
    dialog.addEventListener("click", (event) => {
      if (!event.target.matches(".cancel")) return;
      event.preventDefault();
      dialog.close();
    });
    byId("main").append(dialog);
    dialog.showModal();
  }
  // Pressing Enter twice must not confirm.
  confirmation.querySelector("input:not([type=hidden]), .cancel").focus();
}

async function submit(event) {
  const form = event.target;
  if (form.method !== "post") return;
  event.preventDefault();
  if (form.ariaBusy === "true") return;
  form.ariaBusy = "true";
  form.querySelector(".problem")?.remove();
  try {
    const body = new URLSearchParams(new FormData(form, event.submitter));
    const { page, url } = await load(form.getAttribute("action"), { method: "POST", body });
    if (url) location.assign(url);
    else showConfirmation(page);
  } catch (error) {
    const problem = Object.assign(document.createElement("p"), { className: "problem", role: "alert" });
    problem.textContent = error.message;
    form.append(problem);
  }
  form.ariaBusy = "false";
}

/** Opens or closes a dialog as a modal one, which unlike a popover keeps the focus and blocks the page behind it. */
function toggleDialog(event) {
  const dialog = event.target.closest("button")?.popoverTargetElement;
  if (!(dialog instanceof HTMLDialogElement)) return;
  event.preventDefault();
  if (dialog.open) return dialog.close();
  dialog.showModal();
  dialog.querySelector("input:not([type=hidden]), select, textarea")?.focus();
}

function offerTheme() {
  const root = document.documentElement;
  if (localStorage.theme) root.dataset.theme = localStorage.theme;
  byId("theme").hidden = false;
  byId("theme").addEventListener("click", () => {
    const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    localStorage.theme = root.dataset.theme = isDark ? "light" : "dark";
  });
}

document.addEventListener("submit", submit);
document.addEventListener("click", toggleDialog);
document.addEventListener("keydown", (event) => {
  const search = document.querySelector("input[type=search]");
  if (event.key !== "/" || !search || event.target.matches("input, textarea, select")) return;
  event.preventDefault();
  search.focus();
});
if (document.querySelector("[data-live]")) repeat(renew, RENEW_MS);
offerTheme();
