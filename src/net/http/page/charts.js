// Time-series charts with axes, and the time range that they share.

import { make, timeOfDay } from './words.js';

/** @typedef {{ period: number, times: number[], partial: boolean[], waiting: number[], working: number[], failing: number[], in: number[], out: number[], failed: number[], wait: (number | null)[], run: (number | null)[] }} History */
/** @typedef {{ label: string, current: string, values: (number | null)[] }} Series */

const MINUTE = 60000;
const RANGES = new Map([
  [5 * MINUTE, '5 minutes'],
  [15 * MINUTE, '15 minutes'],
  [60 * MINUTE, 'hour'],
  [360 * MINUTE, '6 hours'],
]);
const COLORS = ['first', 'second'];
/** The size of the SVG's coordinate system, which CSS stretches. */
const SIZE = 1000;

const compact = new Intl.NumberFormat('en-US', { notation: 'compact', maximumFractionDigits: 1 });

/** The selected range in milliseconds. */
export let range = 15 * MINUTE;

/**
 * Fills the range selectors and keeps them in step.
 * @param {() => void} refresh
 */
export function begin(refresh) {
  try {
    const saved = Number(localStorage.getItem('range'));
    if (RANGES.has(saved)) range = saved;
  } catch {
    /* Storage is disabled. */
  }
  const selectors = Array.from(document.querySelectorAll('select')).filter((select) => select.matches('.range'));
  const showRange = () =>
    selectors.forEach((select) => {
      select.value = String(range);
    });
  for (const select of selectors) {
    select.append(...Array.from(RANGES, ([millis, name]) => make('option', { value: millis }, `Last ${name} (UTC)`)));
    select.addEventListener('change', () => {
      range = Number(select.value);
      try {
        localStorage.setItem('range', select.value);
      } catch {
        /* Storage is disabled. */
      }
      showRange();
      refresh();
    });
  }
  showRange();
}

/**
 * Converts counts per sample to rates. The first sample has none.
 * @param {number[]} counts
 * @param {number[]} times
 * @returns {(number | null)[]}
 */
export function perSecond(counts, times) {
  return counts.map((count, at) =>
    at > 0 && times[at] > times[at - 1] ? (count * 1000) / (times[at] - times[at - 1]) : null,
  );
}

/**
 * The smallest round number that is at least `value` and whose half is a whole number.
 * @param {number} value
 * @returns {number}
 */
function axisMaximum(value) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(2, value)));
  return ([2, 4, 6, 8, 10].find((factor) => factor * unit >= value) ?? 10) * unit;
}

/**
 * Splits a list wherever `kindOf` changes.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => boolean} kindOf
 * @returns {T[][]}
 */
export function runs(items, kindOf) {
  const starts = items.flatMap((item, at) => (at === 0 || kindOf(item) !== kindOf(items[at - 1]) ? [at] : []));
  return starts.map((start, at) => items.slice(start, starts[at + 1]));
}

/**
 * A chart of the selected range that ends at `now`. Samples that lack a node are dashed, and not joined to the others.
 * @param {string} title
 * @param {number} now
 * @param {History} history
 * @param {Series[]} series
 * @param {(value: number) => string} [format] For the labels of the y-axis.
 * @returns {Element}
 */
export function chart(title, now, { times, partial }, series, format = compact.format) {
  const top = axisMaximum(Math.max(0, ...series.flatMap(({ values }) => values.map((value) => value ?? 0))));
  const drawing = make('svg', {
    viewBox: `0 0 ${SIZE} ${SIZE}`,
    preserveAspectRatio: 'none',
    role: 'img',
    'aria-label': title,
  });
  for (const y of [0, SIZE / 2, SIZE]) drawing.append(make('line', { x1: 0, x2: SIZE, y1: y, y2: y }));
  series.forEach(({ values }, index) => {
    const points = values.flatMap((value, at) => {
      const x = SIZE * Math.min(1, 1 - (now - times[at]) / range);
      if (value === null || x < 0) return [];
      return [{ text: `${x.toFixed(1)},${(SIZE * (1 - value / top)).toFixed(1)}`, isPartial: partial[at] }];
    });
    for (const run of runs(points, ({ isPartial }) => isPartial)) {
      const kinds = [COLORS[index], run.length === 1 && 'dot', run[0].isPartial && 'partial'];
      // The first point is repeated, so that a single one is drawn as a dot.
      const line = [run[0], ...run].map(({ text }) => text).join(' ');
      drawing.append(make('polyline', { points: line, class: kinds.filter(Boolean).join(' ') }));
    }
  });
  const legend = series.map(({ label, current }, index) =>
    make('span', { class: `key ${COLORS[index]}` }, make('b', {}, current), ` ${label}`),
  );
  if (drawing.querySelector('.partial'))
    legend.push(make('span', { class: 'key partial', title: 'A node has sent no data' }, 'partial'));
  const yLabels = [top, top / 2, 0].map((value) => make('span', {}, format(value)));
  const xLabels = [5, 4, 3, 2, 1, 0].map((step) => make('span', {}, timeOfDay(now - (range * step) / 5).slice(0, 5)));
  return make(
    'figure',
    { class: 'card chart' },
    make('figcaption', {}, make('span', { class: 'soft' }, title), ...legend),
    make('div', { class: 'y-axis' }, ...yLabels),
    drawing,
    make('div', { class: 'x-axis' }, ...xLabels),
  );
}
