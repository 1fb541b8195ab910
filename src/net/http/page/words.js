// Elements, words and numbers. Everything that comes from the server is put into the page as text, by textContent and
// attributes of our own: names and bodies of jobs are bytes of strangers, and are never markup.

export const el = (id) => document.getElementById(id);

/** Makes an element; children are elements or text. */
export function make(tag, attributes = {}, ...children) {
  const svg = ['svg', 'polyline', 'polygon', 'line', 'path', 'title'].includes(tag);
  const node = svg ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

/** What the server answers; an error says why it did not. */
export async function ask(path, options) {
  // A relative path would inherit a password in the page's URL, which `fetch` refuses.
  const answer = await fetch(new URL(path, location.origin + location.pathname).href, { cache: 'no-store', signal: AbortSignal.timeout(15000), ...options });
  if (!answer.ok) throw new Error((await answer.text()).trim() || answer.statusText, { cause: answer.status });
  return answer.json();
}

export const fault = (error) => make('p', { class: 'notice bad', role: 'alert' }, error.message);

// ---- Names and bodies: bytes that are no text come as base64 ---------------------------------------------------------

const bytesOf = (base64) => Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));
const hex = (byte) => byte.toString(16).padStart(2, '0');

/** A name as it is shown. */
export function shown(value) {
  if (typeof value === 'string') return value === '' ? '(empty name)' : value;
  return Array.from(bytesOf(value.base64), (byte) =>
    byte >= 0x20 && byte < 0x7f && byte !== 0x5c ? String.fromCharCode(byte) : '\\x' + hex(byte)).join('');
}

/** A name as it stands in addresses: each byte that is no letter or digit behind a percent sign. */
export function coded(name) {
  if (typeof name === 'string') return encodeURIComponent(name);
  return Array.from(bytesOf(name.base64), (byte) => '%' + hex(byte)).join('');
}

/** A name from an address, as the server tells names. */
export function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    const bytes = text.replace(/%([0-9a-f]{2})/gi, (_, code) => String.fromCharCode(parseInt(code, 16)));
    return { base64: btoa(bytes) };
  }
}

export const length = (value) => (typeof value === 'string' ? new TextEncoder().encode(value) : bytesOf(value.base64)).length;

// ---- Numbers ---------------------------------------------------------------------------------------------------------

const whole = new Intl.NumberFormat('en-US');
export const count = (number) => whole.format(number);
export const counted = (number, thing) => `${count(number)} ${thing}${number === 1 ? '' : 's'}`;

export function rate(perSecond) {
  if (perSecond === null) return '–';
  if (perSecond === 0) return '0';
  return perSecond < 10 ? perSecond.toFixed(1) : count(Math.round(perSecond));
}

export function span(ms) {
  const units = [[86400000, 'd'], [3600000, 'h'], [60000, 'min'], [1000, 's']];
  const at = units.findIndex(([size]) => ms >= size);
  if (at < 0) return `${Math.round(ms)} ms`;
  const [size, unit] = units[at];
  const rest = at + 1 < units.length ? Math.floor((ms % size) / units[at + 1][0]) : 0;
  return `${Math.floor(ms / size)} ${unit}` + (rest > 0 ? ` ${rest} ${units[at + 1][1]}` : '');
}

export function size(number) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let at = 0;
  while (number >= 1024 && at < units.length - 1) { number /= 1024; at += 1; }
  return `${at === 0 ? number : number.toFixed(1)} ${units[at]}`;
}

export const clock = (ms) => new Date(ms).toISOString().replace('T', ' ').replace(/\.\d+Z$/, ' UTC');
export const timeOfDay = (ms) => clock(ms).slice(11);
