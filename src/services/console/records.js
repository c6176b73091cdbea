// The pages of a topic work without this script. It tails a topic, refreshes the topic's activity, completes truncated
// records and copies values. It uses the helpers of console.js, and never builds HTML from text either.
/* global byId, load, repeat, replace */
"use strict";

{
  const TAIL_MS = 1000;
  const TAIL_ROWS_MAX = 500;
  const ACTIVITY_MS = 5000;
  const COPIED_MS = 1500;

  const isExpanded = (row) => row.querySelector(".expand")?.open;
  const isOnScreen = (element) => {
    const { top, bottom } = element.getBoundingClientRect();
    return bottom > 0 && top < innerHeight;
  };

  let activityRenewedAt = performance.now();
  const renewActivity = async () => {
    activityRenewedAt = performance.now();
    const activity = byId("activity");
    const { page } = await load(activity.dataset.url);
    replace(activity, page.getElementById("activity"));
  };

  /** Adds the new rows of a live tail. An expanded row is never removed, and stays where it is on the screen. */
  const followTail = async () => {
    const tail = byId("tail");
    const { page } = await load(tail.dataset.next);
    const fresh = page.getElementById("tail");
    const body = tail.querySelector("tbody");
    const anchor = [...body.rows].find((row) => isExpanded(row) && isOnScreen(row));
    const top = anchor?.getBoundingClientRect().top;

    tail.dataset.next = fresh.dataset.next;
    body.prepend(...fresh.querySelector("tbody").rows);
    for (const row of [...body.rows].slice(TAIL_ROWS_MAX)) if (!isExpanded(row)) row.remove();
    if (anchor) scrollBy(0, anchor.getBoundingClientRect().top - top);
    if (byId("activity") && performance.now() - activityRenewedAt > ACTIVITY_MS) await renewActivity();
  };

  /** Replaces the truncated details of a row with those on the record's own page. */
  const completeRow = async (row) => {
    delete row.dataset.cut;
    try {
      const { page } = await load(row.querySelector(".offset a").href);
      row.querySelector(".record").replaceWith(page.querySelector(".record"));
    } catch {
      // The row still says that it is truncated. Expanding it again retries.
      row.dataset.cut = "";
    }
  };

  /** Copies text with the older API, which also works on pages that are served over plain HTTP. */
  const copyByCommand = (text) => {
    const fill = (event) => {
      event.clipboardData.setData("text/plain", text);
      event.preventDefault();
    };
    // Safari runs the command only if something is selected.
    const [focused, field] = [document.activeElement, document.createElement("textarea")];
    Object.assign(field, { className: "copy-source", value: " ", readOnly: true });
    field.addEventListener("copy", fill);
    document.body.append(field);
    field.select();
    const isCopied = document.execCommand("copy");
    field.remove();
    focused.focus({ preventScroll: true });
    return isCopied;
  };

  const copy = async (button) => {
    const text = button.closest(".part").querySelector("[data-copied]").textContent;
    let isCopied = true;
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      isCopied = copyByCommand(text);
    }
    button.textContent = isCopied ? "Copied" : "Copy failed";
    setTimeout(() => (button.textContent = "Copy"), COPIED_MS);
  };

  document.addEventListener("click", ({ target }) => {
    if (target.matches("button.copy")) copy(target);
    // A click anywhere in a row expands it, unless the user is selecting text.
    const cell = target.closest(".records td:not(.expanded)");
    if (cell && !target.closest("a, summary") && getSelection().isCollapsed) {
      cell.parentElement.querySelector(".expand")?.toggleAttribute("open");
    }
  });

  // The toggle event does not bubble, so it is captured.
  const onToggle = ({ target }) => {
    if (!target.open) return;
    if (target.matches("[data-cut] .expand")) completeRow(target.closest("tr"));
    if (target.matches(".edit") && target.contains(document.activeElement)) {
      const field = target.querySelector("[name=value]");
      field.focus();
      field.select?.();
    }
  };
  document.addEventListener("toggle", onToggle, true);

  document.addEventListener("keydown", ({ key, target }) => {
    const editor = key === "Escape" && target.closest(".edit[open]");
    if (!editor) return;
    editor.open = false;
    editor.querySelector("form").reset();
    editor.querySelector(".problem")?.remove();
    editor.querySelector("summary").focus();
  });

  document.documentElement.classList.add("can-copy");
  if (matchMedia("(max-width: 44rem)").matches) document.querySelector(".search-options[data-unused]")?.removeAttribute("open");

  if (byId("tail")) repeat(followTail, TAIL_MS);
  else if (byId("activity")) repeat(renewActivity, ACTIVITY_MS);
  // If this fails too, the next periodic refresh reports it.
  if (document.querySelector("#activity[data-late]")) renewActivity().catch(() => {});
}
