// Finds the values that a schema is offered as bytes, as a `BigInt` or as a number, once it has rejected their JSON.

'use strict';

const { parseExactly } = require('../integers.js');
const { isPlain } = require('../json.js');
const { TYPES, bigIntOf, pointerOf, withoutTypes } = require('../value-types.js');
const { valueAt } = require('./data.js');

/**
 * @typedef {import('./data.js').Path} Path
 * @typedef {{ path: Path, make: () => unknown, isBytes?: boolean }} Offer Each validation needs a value of its own.
 */

/** The offers for one text of JSON. Each value is offered at most once. */
class Offers {
  /** @type {Offer[]} */
  all = [];
  /** @type {Set<string>} */
  #pointers = new Set();
  /** @type {Map<string, unknown> | undefined} */
  #types;
  /** @type {Map<string, string>} */
  #problems = new Map();
  #json;
  #isOwn;

  /**
   * @param {string} json
   * @param {boolean} isOwn Whether this package has just written it. Text or a number in it is then meant as that.
   */
  constructor(json, isOwn) {
    this.#json = json;
    this.#isOwn = isOwn;
  }

  /**
   * Adds the offer for a rejected value. A union reports only its own path, so evident bytes below it count too.
   *
   * @param {unknown} value
   * @param {Path} path
   */
  addFor(value, path, isRejected = true) {
    const bytes = this.evidentBytes(value, path) ?? (isRejected && !this.#isOwn ? possibleBytes(value) : undefined);
    const integer = isRejected && !this.#isOwn ? otherInteger(value) : undefined;
    // The copy has its memory to itself, so that its `buffer` has only these bytes.
    if (bytes) this.#add({ path, make: () => Buffer.from(new Uint8Array(bytes).buffer), isBytes: true });
    else if (integer !== undefined) this.#add({ path, make: () => integer });
    else if (isPlain(value)) for (const key of Object.keys(value)) this.addFor(value[key], [...path, key], false);
  }

  /**
   * Adds an offer for each rounded number that the schema has coerced to a `BigInt`. Returns whether there was one.
   *
   * @param {() => unknown} parse
   * @param {unknown} output
   */
  addForCoerced(parse, output) {
    if (!/\d{16}/.test(this.#json)) return false;
    const before = this.all.length;
    /** @type {(value: unknown, path: Path) => void} */
    const search = (value, path) => {
      if (isPlain(value)) for (const key of Object.keys(value)) search(value[key], [...path, key]);
      const exact = Number.isSafeInteger(value) ? undefined : bigIntOf(value);
      if (exact !== undefined && typeof valueAt(output, path) === 'bigint') this.#add({ path, make: () => exact });
    };
    search(parse(), []);
    return this.all.length > before;
  }

  /**
   * Returns what the schema has said of a value's JSON, rather than what it says of the offer for it.
   *
   * @param {Path} path
   * @param {string} problem
   */
  firstProblemAt(path, problem) {
    const pointer = pointerOf(path);
    if (!this.#pointers.has(pointer)) return problem;
    if (!this.#problems.has(pointer)) this.#problems.set(pointer, problem);
    return this.#problems.get(pointer);
  }

  /** The parts of a value that is offered get no offers of their own. @param {Offer} offer */
  #add(offer) {
    const { path } = offer;
    for (let length = 0; length <= path.length; length++)
      if (this.#pointers.has(pointerOf(path.slice(0, length)))) return;
    this.all.push(offer);
    this.#pointers.add(pointerOf(path));
  }

  /**
   * Returns the bytes of a value whose JSON shows that it stands for some.
   *
   * @param {unknown} value
   * @param {Path} path
   */
  evidentBytes(value, path) {
    if (isPlain(value) && value.type === 'Buffer' && Object.keys(value).length === 2) return bytesOfNumbers(value.data);
    if (typeof value !== 'string') return undefined;
    if (!this.#types) {
      this.#types = new Map();
      if (this.#json.includes(TYPES)) withoutTypes(parseExactly(this.#json), this.#types);
    }
    const type = this.#types.get(pointerOf(path));
    if (type === 'utf8') return Buffer.from(value);
    return type === 'base64' ? bytesOfBase64(value) : undefined;
  }
}

/** @param {unknown} value */
const possibleBytes = (value) => (typeof value === 'string' ? bytesOfBase64(value) : bytesOfNumbers(value));

/** `Buffer.from` skips what is no base64. @param {string} text */
function bytesOfBase64(text) {
  const bytes = Buffer.from(text, 'base64');
  return bytes.toString('base64') === text ? bytes : undefined;
}

/** @param {unknown} value */
const bytesOfNumbers = (value) =>
  Array.isArray(value) && value.every((each) => Number.isInteger(each) && each >= 0 && each < 256)
    ? Buffer.from(value)
    : undefined;

/** Returns a number as a `BigInt`, or a `BigInt` as a number if that loses nothing. @param {unknown} value */
function otherInteger(value) {
  if (typeof value !== 'bigint') return bigIntOf(value);
  const number = Number(value);
  return Number.isFinite(number) && BigInt(number) === value ? number : undefined;
}

module.exports = { Offers };
