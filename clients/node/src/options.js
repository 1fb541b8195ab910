// Options as applications give them.

'use strict';

/**
 * A view of `options` in which null reads as undefined, so that defaults apply. Inherited properties stay readable.
 *
 * @template {object} T
 * @param {T | null | undefined} options
 * @returns {T}
 */
function given(options) {
  if (options === null || options === undefined) return /** @type {T} */ ({});
  // The target is a copy, because a proxy must not hide the values of a frozen object.
  return new Proxy({ ...options }, { get: (_, name) => Reflect.get(options, name) ?? undefined });
}

module.exports = { given };
