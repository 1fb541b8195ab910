// The markers in the bodies and results of tasks. docs/internals/workers.md specifies them.

'use strict';

const { parseExactly } = require('./integers.js');

/** In the JSON object of a Python model, this key lists the fields that have a value although they were never set. */
const UNSET = '$disque.unset';
/** Follows the data of a typed job that has no generated key, by which a worker could tell it from a plain job. */
const TYPED = '  ';
/** Begins what is stored instead of a result that cannot be. The reason follows. */
const NO_RESULT = '$disque.no-result ';

/** @type {WeakMap<object, PropertyKey[]>} The unset fields of the objects that `parseData` has returned. */
const unsetFields = new WeakMap();

/** Parses JSON, and leaves out the markers. @param {string} text */
function parseData(text) {
  if (!text.includes(UNSET)) return parseExactly(text);
  return parseExactly(text, (_, /** @type {any} */ value) => {
    const names = value?.[UNSET];
    if (Array.isArray(names) && names.length > 0 && names.every((name) => Object.hasOwn(value, name))) {
      Reflect.deleteProperty(value, UNSET);
      unsetFields.set(value, names);
    }
    return value;
  });
}

module.exports = { NO_RESULT, TYPED, parseData, unsetFields };
