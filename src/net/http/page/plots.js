// Lines over the last hours, which the server keeps.

import { runs } from './charts.js';
import { make } from './words.js';

export const PERIOD = 2000; // milliseconds between two looks

/** The newest at the right. The line has a gap where a value is null. */
export function plot(values, label) {
  const width = 100;
  const height = 30;
  const top = Math.max(1, ...values);
  const drawing = make('svg', { viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: 'none', role: 'img' });
  drawing.append(make('title', {}, label));
  const x = (n) => ((n * width) / (values.length - 1)).toFixed(2);
  const y = (value) => (height - 1 - (value / top) * (height - 2)).toFixed(2);
  for (const run of runs([...values.keys()], (n) => values[n] === null)) {
    if (run.length < 2 || values[run[0]] === null) continue;
    const points = run.map((n) => `${x(n)},${y(values[n])}`).join(' ');
    drawing.append(make('polygon', { points: `${x(run[0])},${height} ${points} ${x(run.at(-1))},${height}` }));
    drawing.append(make('polyline', { points, class: 'first' }));
  }
  return drawing;
}
