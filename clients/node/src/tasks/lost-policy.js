// Warns of the policy that a task loses when it becomes partitioned, since that of its own queue does not cover TASK/*.

'use strict';

const { warnOnce } = require('../options.js');

/** Quotes a word for a shell and for the command-line client. @param {string} word */
const quote = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'"'"'`)}'`);

/**
 * Never rejects, since a warning must not fail a call. The next process asks again.
 *
 * @param {string} task
 * @param {(queue: string) => Promise<string[][]>} read Resolves to the name, the value and the origin of each field.
 */
async function warnOfLostPolicy(task, read) {
  const rows = await read(task).catch(() => []);
  // `purged-until` is no setting, and a copy of it would delete jobs.
  const own = rows.filter(([name, , origin]) => origin === `set for ${task}` && name !== 'purged-until');
  const shared = own.length > 0 ? await read(`${task}/*`).catch(() => []) : [];
  const lost = own.filter(([name, value]) =>
    shared.some(([other, its, origin]) => other === name && its !== value && origin !== `set for ${task}/*`),
  );
  if (lost.length === 0) return;
  const copy = ['QCONF', 'SET', `${task}/*`, ...lost.flatMap(([name, value]) => [name, value])].map(quote).join(' ');
  const names = lost.map(([name]) => name).join(', ');
  const text = `task ${task}: its partitions lack these fields of its queue's policy: ${names}. To copy them, send: ${copy}`;
  warnOnce('DISQUE_POLICY_LOST', text);
}

module.exports = { warnOfLostPolicy };
