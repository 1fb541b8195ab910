// Updates the page in place, so that a refresh keeps the selected text, the keyboard focus, scroll positions and clicks.
//
// Views build new elements and pass them to `patch`. They attach handlers as `onclick`, which can be copied to the element
// that stays, and give rows a `data-key`.

/** The attributes that identify an element among its siblings. */
const KEYS = ['id', 'data-key', 'data-id', 'data-action', 'data-order', 'data-state'];
/** The longest time, in milliseconds, for which a pressed pointer holds updates back. */
const LONGEST_PRESS = 3000;

/** @type {(node: Node) => string} */
const keyOf = (node) =>
  node instanceof Element ? JSON.stringify([node.tagName, ...KEYS.map((name) => node.getAttribute(name))]) : '';

/**
 * Makes the children of `parent` equal to `wanted`, and reuses those that have the same key.
 * @param {Element | null} parent
 * @param {...(string | Node)} wanted
 */
export function patch(parent, ...wanted) {
  if (parent === null) return;
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const child of parent.childNodes) {
    const key = keyOf(child);
    if (!unused.get(key)?.push(child)) unused.set(key, [child]);
  }
  const children = wanted.map((content) => {
    const node = typeof content === 'string' ? new Text(content) : content;
    const existing = unused.get(keyOf(node))?.shift();
    if (existing instanceof Text && node instanceof Text) updateText(existing, node.data);
    if (existing instanceof Element && node instanceof Element) updateElement(existing, node);
    return existing ?? node;
  });
  unused.forEach((nodes) => nodes.forEach((node) => node.remove()));
  arrange(parent, children);
}

/**
 * @param {Element} existing
 * @param {Element} wanted
 */
function updateElement(existing, wanted) {
  // Only the user folds and unfolds.
  if (existing instanceof HTMLDetailsElement) wanted.toggleAttribute('open', existing.open);
  for (const name of existing.getAttributeNames()) if (!wanted.hasAttribute(name)) existing.removeAttribute(name);
  for (const { name, value } of wanted.attributes)
    if (existing.getAttribute(name) !== value) existing.setAttribute(name, value);
  if (existing instanceof HTMLElement && wanted instanceof HTMLElement) existing.onclick = wanted.onclick;
  patch(existing, ...wanted.childNodes);
}

/**
 * Replaces only the characters that differ, because a selection survives in the others.
 * @param {Text} node
 * @param {string} text
 */
function updateText(node, text) {
  const old = node.data;
  if (old === text) return;
  const shorter = Math.min(old.length, text.length);
  let [start, end] = [0, 0];
  while (start < shorter && old[start] === text[start]) start += 1;
  while (start + end < shorter && old.at(-1 - end) === text.at(-1 - end)) end += 1;
  node.replaceData(start, old.length - start - end, text.slice(start, text.length - end));
}

/**
 * Puts the children in order. A node that moves loses its focus and selection, so the others move around such a node.
 * @param {Element} parent
 * @param {Node[]} children
 */
function arrange(parent, children) {
  /** @type {(node: Node) => boolean} */
  const isInUse = (node) => node.contains(document.activeElement) || node.contains(getSelection()?.anchorNode ?? null);
  /** @type {Node | null} */
  let next = parent.firstChild;
  for (const child of children) {
    const isAhead =
      next !== null &&
      child.parentNode === parent &&
      next.compareDocumentPosition(child) === Node.DOCUMENT_POSITION_FOLLOWING;
    if (child === next || (isAhead && isInUse(child))) next = child.nextSibling;
    else parent.insertBefore(child, next);
  }
}

/** @type {Promise<unknown>} */
let press = Promise.resolve();

addEventListener('pointerdown', () => {
  press = new Promise((resolve) => {
    const listening = new AbortController();
    // The timer lets the click be dispatched first.
    const release = () => {
      listening.abort();
      setTimeout(resolve);
    };
    for (const type of ['pointerup', 'pointercancel', 'contextmenu'])
      addEventListener(type, release, { signal: listening.signal });
    setTimeout(release, LONGEST_PRESS);
  });
});

/**
 * Waits until no pointer is pressed. A click is lost if its target moves between the press and the release.
 * @returns {Promise<unknown>}
 */
export const pointerReleased = () => press;
