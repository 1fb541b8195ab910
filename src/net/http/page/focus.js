// Keeps the keyboard focus near its place when an update removes the focused element, such as the button of a finished action.

/**
 * The element that last had the focus outside the confirmation, followed by its ancestors.
 * @type {HTMLElement[]}
 */
let path = [];

addEventListener('focusin', (event) => {
  const elements = event.composedPath().filter((target) => target instanceof HTMLElement);
  if (!elements.some(({ id }) => id === 'question')) path = elements.filter(({ tagName }) => tagName !== 'HTML');
});

/** @type {(element: HTMLElement) => boolean} */
const isUsable = (element) => element.getClientRects().length > 0 && !element.matches(':disabled');

/** If the focused element is gone, focuses the nearest ancestor that is left, so that Tab continues from there. */
export function restoreFocus() {
  const active = document.activeElement;
  const hasFocus = active instanceof HTMLElement && active !== document.body && isUsable(active);
  if (hasFocus || path.length === 0 || isUsable(path[0]) || document.querySelector('#question[open]')) return;
  const nearest = path.find(isUsable);
  if (nearest === undefined || nearest === document.body) return;
  nearest.tabIndex = -1;
  nearest.focus({ preventScroll: true });
}
