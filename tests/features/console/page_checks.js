// The checks that every page must pass. Each returns what it found wrong.
window.pageChecks = (() => {
  const visible = (selector) => [...document.querySelectorAll(selector)].filter((it) => it.checkVisibility());
  const describe = (element) => element.outerHTML.slice(0, 120);

  const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
  const luminances = new Map();

  /** Returns the relative luminance of colors that are painted over each other. */
  function luminance(colors) {
    const key = colors.join();
    if (!luminances.has(key)) {
      for (const color of colors) {
        canvas.fillStyle = color;
        canvas.fillRect(0, 0, 1, 1);
      }
      const linear = (it) => (it <= 0.04045 ? it / 12.92 : ((it + 0.055) / 1.055) ** 2.4);
      const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map((it) => linear(it / 255));
      luminances.set(key, 0.2126 * red + 0.7152 * green + 0.0722 * blue);
    }
    return luminances.get(key);
  }

  function contrast(element) {
    const behind = [];
    for (let it = element; it; it = it.parentElement) behind.unshift(getComputedStyle(it).backgroundColor);
    const both = [behind, [...behind, getComputedStyle(element).color]].map((it) => luminance(it) + 0.05);
    return Math.max(...both) / Math.min(...both);
  }

  function textBoxes(element) {
    const range = new Range();
    range.selectNodeContents(element);
    return [...range.getClientRects()].filter((it) => it.width > 0);
  }

  const hasOwnText = (element) => [...element.childNodes].some((it) => it.nodeType === Node.TEXT_NODE && it.data.trim());

  function isOnSeveralLines(element) {
    const boxes = textBoxes(element);
    return boxes.some((it) => it.top >= boxes[0].bottom - 1);
  }

  function touchesNext(cell) {
    const next = cell.nextElementSibling ? textBoxes(cell.nextElementSibling) : [];
    const touch = (a, b) => a.top < b.bottom && b.top < a.bottom && b.left >= a.left && b.left - a.right < 8;
    return textBoxes(cell).some((a) => next.some((b) => touch(a, b)));
  }

  function overflows(dialog) {
    dialog.showModal();
    const { left, right } = dialog.getBoundingClientRect();
    const isTooWide = left < 0 || right > innerWidth || dialog.scrollWidth > dialog.clientWidth;
    dialog.close();
    return isTooWide;
  }

  return () => {
    const found = {
      "contrast below 4.5:1": visible("body *").filter((it) => hasOwnText(it) && contrast(it) < 4.5),
      "no label": [...document.querySelectorAll("input:not([type=hidden]), select, textarea, button")].filter(
        (it) => !it.labels.length && !it.ariaLabel && !it.textContent.trim(),
      ),
      "a heading on several lines": visible("th").filter(isOnSeveralLines),
      "a number that touches the next cell": visible("td.num").filter(touchesNext),
      "a dialog that is too wide": [...document.querySelectorAll("dialog:not([open])")].filter(overflows),
    };
    return Object.entries(found).flatMap(([what, all]) => all.slice(0, 3).map((it) => `${what}: ${describe(it)}`));
  };
})();
