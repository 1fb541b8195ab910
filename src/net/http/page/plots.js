// Lines over the last hours, which the server keeps.

import { make } from './words.js';

export const PERIOD = 2000; // milliseconds between two looks

/** The newest at the right. The first line is filled. */
export function plot(lines, label) {
  const width = 100;
  const height = 30;
  const top = Math.max(1, ...lines.flat());
  const drawing = make('svg', { viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: 'none', role: 'img' });
  drawing.append(make('title', {}, label));
  lines.forEach((values, at) => {
    if (values.length < 2) return;
    const x = (n) => ((n * width) / (values.length - 1)).toFixed(2);
    const y = (value) => (height - 1 - (value / top) * (height - 2)).toFixed(2);
    const points = values.map((value, n) => `${x(n)},${y(value)}`).join(' ');
    if (at === 0) drawing.append(make('polygon', { points: `0,${height} ${points} ${width},${height}` }));
    drawing.append(make('polyline', { points, class: ['first', 'second', 'third'][at] }));
  });
  return drawing;
}
