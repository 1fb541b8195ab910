// Tells when the dashboard's own node is late. A frozen node keeps its connections open, so requests to it only time out.

/** In milliseconds. A node that waits for a silent one answers within this time. */
const LATE = 3000;

/**
 * Calls `warn` if `request` takes long.
 * @template T
 * @param {Promise<T>} request
 * @param {() => void} warn
 * @returns {Promise<T>}
 */
export function warnIfLate(request, warn) {
  const timer = setTimeout(warn, LATE);
  return request.finally(() => clearTimeout(timer));
}
