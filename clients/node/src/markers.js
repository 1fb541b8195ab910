// The markers of a task's job, and those in its body and result. docs/reference/task-format.md specifies them.

'use strict';

const { parseExactly } = require('./integers.js');
const { withoutTypes } = require('./value-types.js');

/** The version of that page, which a task's job carries as TASKFORMAT. */
const TASK_FORMAT = 1;
/** In the JSON object of a Python model, this key lists the fields that have a value although they were never set. */
const UNSET = '$disque.unset';
/** Begins what is stored instead of a result that cannot be. The reason follows. */
const NO_RESULT = '$disque.no-result ';

/** @type {WeakMap<object, PropertyKey[]>} The unset fields of the objects that `parseData` has returned. */
const unsetFields = new WeakMap();

/** Parses JSON, and leaves out the markers. @param {string} text */
function parseData(text) {
  if (!text.includes('"$disque.')) return parseExactly(text);
  const data = parseExactly(text, (_, /** @type {any} */ value) => {
    const names = value?.[UNSET];
    if (Array.isArray(names) && names.length > 0 && names.every((name) => Object.hasOwn(value, name))) {
      Reflect.deleteProperty(value, UNSET);
      unsetFields.set(value, names);
    }
    return value;
  });
  return withoutTypes(data);
}

module.exports = { NO_RESULT, TASK_FORMAT, parseData, unsetFields };
