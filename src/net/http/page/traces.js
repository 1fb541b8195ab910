// Shows a job's error with its stack trace, in which the application's frames stand out from those of libraries.

import { prettyPrint } from './json.js';
import { counted, make, shown } from './words.js';

/** @typedef {import('./tables.js').Name} Name */
/**
 * A frame with the lines of source that follow it, a mark for omitted frames, or any other line.
 * @typedef {{ kind: 'application' | 'library' | 'gap' | 'text', lines: string[] }} Entry
 */

/** Within an exception group, each line has a margin. */
const PYTHON_FRAME = /^[ |]* {2}File "(.*)", line (\d+)(?:, in (.*))?/;
/** A frame of Node.js, Java or .NET, or of PHP. */
const OTHER_FRAME = /^\s+at \S|^#\d+ /;
const GAP = /^[\s|]+\.\.\.( \d+ more)?$/;
const LIBRARY = [
  /[/\\]((site|dist)-packages|node_modules|vendor|\.cargo|rustc)[/\\]/,
  /[/\\]lib(64)?[/\\](python|pypy)\d|[/\\]Python\d+[/\\]Lib[/\\]/,
  // Python code without a file is frozen or generated, as by SQLAlchemy and dataclasses.
  /File "<.*>", line /,
  /[ (]node:|\((<anonymous>|native|index \d+)\)$/,
  /^\s+at (java|javax|jdk|sun|System|Microsoft)\.|^#\d+ (\{main\}|\[internal function\])/,
];
/** Fewer library frames in a row are not folded. */
const MIN_FOLDED = 2;

/** @type {(line: string) => number} */
const indentOf = (line) => line.search(/[^\s|]|$/);

/**
 * @param {string[]} lines
 * @returns {Entry[]}
 */
function parse(lines) {
  /** @type {Entry[]} */
  const entries = [];
  for (const line of lines) {
    const last = entries.at(-1);
    if (last && PYTHON_FRAME.test(last.lines[0]) && indentOf(line) > indentOf(last.lines[0])) {
      last.lines.push(line);
    } else if (PYTHON_FRAME.test(line) || OTHER_FRAME.test(line)) {
      entries.push({ kind: LIBRARY.some((place) => place.test(line)) ? 'library' : 'application', lines: [line] });
    } else {
      entries.push({ kind: GAP.test(line) ? 'gap' : 'text', lines: [line] });
    }
  }
  return entries;
}

/**
 * Names the application's frame that is nearest to the error. Python lists it last, and other languages first.
 * @param {Entry[]} entries
 * @returns {Element[]}
 */
function origin(entries) {
  const own = entries.filter(({ kind }) => kind === 'application').map(({ lines }) => lines);
  if (own.length === 0) return [];
  const [frame, source = ''] = own.findLast(([frame]) => PYTHON_FRAME.test(frame)) ?? own[0];
  const [, file, line, name] = frame.match(PYTHON_FRAME) ?? [];
  const place =
    file === undefined ? frame.replace(/^(\s+at|#\d+) /, '') : `${file}:${line}${name ? ` in ${name}` : ''}`;
  const code = source === '' ? [] : [make('code', {}, source.slice(indentOf(source)))];
  return [make('p', { id: 'origin', class: 'mono' }, make('span', {}, place), ...code)];
}

/** @type {(entry: Entry) => Element} */
const drawEntry = ({ kind, lines }) =>
  make('div', kind === 'gap' ? { class: kind, title: 'Frames were omitted' } : { class: kind }, lines.join('\n'));

/**
 * Draws the entries. Library frames are folded, unless the trace has no others.
 * @param {Entry[]} entries
 * @returns {Element[]}
 */
function drawEntries(entries) {
  if (!entries.some(({ kind }) => kind === 'application')) return entries.map(drawEntry);
  /** @type {(entry: Entry) => boolean} */
  const isFoldable = ({ kind }) => kind === 'library' || kind === 'gap';
  /** @type {Entry[][]} */
  const runs = [];
  for (const entry of entries) {
    const run = runs.at(-1);
    if (run && isFoldable(run[0]) && isFoldable(entry)) run.push(entry);
    else runs.push([entry]);
  }
  return runs.flatMap((run) => {
    const frames = run.filter(({ kind }) => kind === 'library').length;
    if (frames < MIN_FOLDED) return run.map(drawEntry);
    const summary = `${counted(frames, 'library frame')}${frames < run.length ? ', and some that were omitted' : ''}`;
    return [make('details', {}, make('summary', {}, summary), ...run.map(drawEntry))];
  });
}

/**
 * Returns a stored error as text. The server cuts long errors, perhaps inside a character, and the rest is still text.
 * @param {Name} error
 * @returns {string}
 */
export const errorText = (error) =>
  typeof error === 'string' ? prettyPrint(error) : shown(error).replaceAll('\\x0a', '\n');

/**
 * Returns whether an error begins with the line of a failure. To keep the cause of a long line, the server cuts its
 * middle, or masks its values.
 * @param {string} error
 * @param {string} line
 * @returns {boolean}
 */
export const beginsWithLine = (error, line) =>
  error.startsWith(line.includes(' (caused by ') ? line.split(/\*| \(caused by /, 1)[0] : line);

/**
 * @param {string} line The line of the job's last failure, which may be cut.
 * @param {Name | undefined} error The last error that a worker has reported.
 * @returns {Element}
 */
export function errorSection(line, error) {
  const lines = error ? errorText(error).trimEnd().split(/\r?\n/) : [];
  const headline = beginsWithLine(lines[0] ?? '', line) ? (lines.shift() ?? line) : line;
  // After an expired lease, the error is that of an earlier attempt.
  const isEarlier = line === 'lease expired' && lines.length > 0;
  const entries = parse(lines);
  return make(
    'div',
    { id: 'error' },
    make('p', { id: 'exception' }, headline),
    ...(isEarlier ? [make('p', { class: 'soft' }, 'An earlier attempt reported:')] : origin(entries)),
    ...(lines.length > 0 ? [make('div', { class: 'trace', tabindex: '0' }, ...drawEntries(entries))] : []),
  );
}
