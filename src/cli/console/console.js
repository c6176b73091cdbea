// Pages work without this script. It renews their live parts, follows a topic, and shows a form's error beside it.
// All markup comes from the server, which escapes it: nothing here makes markup of text.
"use strict";

const RENEW_MS = 2000;
const TAIL_MS = 1000;
const TAIL_ROWS_MAX = 500;
const FOCUSABLE = "a, button, input, select, [tabindex]";

const byId = (id) => document.getElementById(id);
let isPaused = false;

/** Returns the page that the server answers with. Throws the reason if that is an error. */
async function load(url, options = {}) {
  const unanswered = () => Promise.reject(new Error("The broker that serves this console does not answer."));
  const response = await fetch(url, { signal: AbortSignal.timeout(30000), ...options }).catch(unanswered);
  const text = await response.text().catch(unanswered);
  const page = new DOMParser().parseFromString(text, "text/html");
  // A change that leads on to a page is made, even if that page is refused.
  if (response.ok || response.redirected) return { page, url: response.url };
  throw new Error((page.getElementById("problem") ?? page.querySelector("h1"))?.textContent ?? text);
}

/** Runs a step again and again, while the page is seen and not paused. Says so when it fails. */
function repeat(step, everyMs) {
  const [stale, pause] = [byId("stale"), byId("pause")];
  let renewed = new Date();
  pause.hidden = false;
  pause.addEventListener("click", () => {
    isPaused = !isPaused;
    pause.textContent = isPaused ? "Go on with updates" : "Pause updates";
  });
  const turn = async () => {
    const began = performance.now();
    if (!isPaused && !document.hidden) {
      try {
        await step();
        [renewed, stale.hidden] = [new Date(), true];
      } catch (error) {
        const text = `This page is as of ${renewed.toISOString().slice(11, 19)} UTC. ${error.message}`;
        if (stale.textContent !== text) stale.textContent = text;
        stale.hidden = false;
      }
    }
    // A page that costs much is asked for less often.
    setTimeout(turn, Math.max(everyMs, 4 * Math.min(performance.now() - began, 2500)));
  };
  setTimeout(turn, everyMs);
}

/** What a control leads to or does. Its place does not tell: rows come and go. */
const identity = (control) => control.href ?? control.form?.innerHTML ?? control.ariaLabel;

/** Replaces what a live part holds, and keeps the reader's selection, focus and place. */
function replace(part, fresh) {
  const selection = getSelection();
  if (!fresh || part.isEqualNode(fresh) || (!selection.isCollapsed && selection.containsNode(part, true))) return;
  const focused = document.activeElement;
  const twins = () => [...part.querySelectorAll(FOCUSABLE)].filter((it) => identity(it) === identity(focused));
  const place = twins().indexOf(focused);
  const scrolled = [...part.querySelectorAll(".scroll")].map((it) => it.scrollLeft);
  part.replaceChildren(...fresh.childNodes);
  part.querySelectorAll(".scroll").forEach((it, at) => (it.scrollLeft = scrolled[at] ?? 0));
  twins()[place]?.focus({ preventScroll: true });
}

async function renew() {
  const { page } = await load(location.href);
  for (const part of document.querySelectorAll("[data-live]")) replace(part, page.getElementById(part.id));
}

async function follow() {
  const tail = byId("tail");
  const { page } = await load(tail.dataset.next);
  const fresh = page.getElementById("tail");
  const rows = tail.querySelector("tbody");
  tail.dataset.next = fresh.dataset.next;
  rows.prepend(...fresh.querySelector("tbody").children);
  while (rows.children.length > TAIL_ROWS_MAX) rows.lastElementChild.remove();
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
    location.assign((await load(form.getAttribute("action"), { method: "POST", body })).url);
  } catch (error) {
    const problem = Object.assign(document.createElement("p"), { className: "problem", role: "alert" });
    problem.textContent = error.message;
    form.append(problem);
  }
  form.ariaBusy = "false";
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
document.addEventListener("keydown", (event) => {
  const search = document.querySelector("input[type=search]");
  if (event.key !== "/" || !search || event.target.matches("input, textarea, select")) return;
  event.preventDefault();
  search.focus();
});
if (byId("tail")) repeat(follow, TAIL_MS);
else if (document.querySelector("[data-live]")) repeat(renew, RENEW_MS);
offerTheme();
