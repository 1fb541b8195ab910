// Shortens a stack trace to a number of bytes, so that the application's frames stay and V8's format too.

'use strict';

const { sep } = require('node:path');

const GAP = '    ...';
const FRAME = /^ +at /;
/** A frame of an installed package or of Node.js itself. */
const LIBRARY = /[/\\]node_modules[/\\]|[ (]node:/;
/** In a bundle, this is the application's folder, or there is none. */
const OWN_FOLDER =
  typeof __filename === 'string' && __filename.endsWith(`${sep}traces.js`) ? __dirname + sep : undefined;

/** @param {string} line */
const isLibraryFrame = (line) =>
  FRAME.test(line) && (LIBRARY.test(line) || (OWN_FOLDER !== undefined && line.includes(OWN_FOLDER)));

/**
 * Joins the lines of a trace, and replaces those that do not fit with `...`. The first line must fit.
 *
 * @param {string[]} lines
 * @param {number} room
 */
function fitTrace(lines, room) {
  const omitted = new Set();
  const cost = (/** @type {string} */ line) => Buffer.byteLength(line) + 1;
  let bytes = lines.reduce((sum, line) => sum + cost(line), -1);
  for (const at of orderOfOmission(lines)) {
    if (bytes <= room) break;
    const neighbours = Number(omitted.has(at - 1)) + Number(omitted.has(at + 1));
    bytes += (1 - neighbours) * cost(GAP) - cost(lines[at]);
    omitted.add(at);
  }
  return lines.flatMap((line, at) => (!omitted.has(at) ? [line] : omitted.has(at - 1) ? [] : [GAP])).join('\n');
}

/**
 * The frames of libraries go first, then the application's, and last the messages. Within each, those go first that are
 * farthest from where their error was thrown.
 *
 * @param {string[]} lines
 */
function orderOfOmission(lines) {
  let depth = 0;
  const ranked = lines.map((line, at) => {
    depth = FRAME.test(line) ? depth + 1 : 0;
    return { at, depth, isLibrary: Number(isLibraryFrame(line)) };
  });
  ranked.shift();
  return ranked.sort((a, b) => b.isLibrary - a.isLibrary || b.depth - a.depth).map(({ at }) => at);
}

module.exports = { fitTrace };
