// The nodes of the cluster with their state and resource use.

import { cell, fill } from './tables.js';
import { count, make, size, span } from './words.js';

/** @typedef {{ id: string, address: string | null, port: number, myself: boolean, state: keyof typeof STATES, leaving: boolean, linked: boolean, heard: number | null }} Member */
/** @typedef {{ used: number, max: number }} Memory */
/** @typedef {{ status: string, bodies: number, bytes: number, max: number }} Spill */
/** @typedef {{ code: string, cause: string, remedy: string, since: number }} Condition */
/** @typedef {{ id: string, version: string, uptime: number, memory: Memory, jobs: number, clients: number, aof: { enabled: boolean, bytes: number, failure: string | null }, spill?: Spill, conditions?: Condition[] }} Report */

export const path = 'api/nodes';

const STATES = {
  good: ['up', 'good'],
  suspected: ['unreachable', 'warn'],
  failing: ['down', 'bad'],
  handshake: ['joining', 'soft'],
};

/**
 * @param {Memory} memory
 * @returns {(string | Element)[]}
 */
function memoryUse({ used, max }) {
  if (max === 0) return [`${size(used)}, no limit`];
  const meter = make('meter', {
    value: used,
    max,
    low: max * 0.75,
    high: max * 0.95,
    optimum: 0,
    'aria-label': 'Share of maxmemory',
  });
  return [meter, ` ${size(used)} of ${size(max)}`];
}

/**
 * @param {Report['aof']} aof
 * @returns {string | Element}
 */
function aofState({ enabled, bytes, failure }) {
  if (failure !== null) return make('span', { class: 'bad', title: failure }, 'write error');
  return enabled ? size(bytes) : 'off';
}

/**
 * @param {Spill} spill
 * @returns {string | Element}
 */
function spillState({ status, bodies, bytes, max }) {
  const title = `${count(bodies)} bodies; at most ${size(max)}`;
  if (status === 'off' && bytes === 0) return 'off';
  if (status === 'off' || status === 'ok') return make('span', { title }, size(bytes));
  return make('span', { class: 'bad', title }, `${size(bytes)}, ${status.replace('-', ' ')}`);
}

/**
 * @param {Member[]} members
 * @param {Report[] | undefined} reports Undefined if the nodes were not asked.
 * @returns {Member[]} Those that have sent no report, although the cluster does not suspect them yet.
 */
export const silentMembers = (members, reports) =>
  members.filter(({ id, state }) => state === 'good' && reports?.every((report) => report.id !== id));

/**
 * @param {Member[]} members
 * @param {Report[] | undefined} reports
 */
export function draw(members, reports) {
  const silent = silentMembers(members, reports);
  fill(
    'nodes',
    members.map((member) => {
      const [state, kind] = silent.includes(member) ? ['sends no data', 'warn'] : STATES[member.state];
      const report = reports?.find(({ id }) => id === member.id);
      const notes = [member.leaving && 'leaving', member.myself ? 'this node' : !member.linked && 'no link'].filter(
        Boolean,
      );
      return make(
        'tr',
        { 'data-key': member.id },
        cell('', 'mono name', make('span', { title: member.id }, member.id.slice(0, 8))),
        cell('', 'mono', member.address ?? `port ${member.port}`),
        cell('', kind, [state, ...notes].join(', ')),
        cell('memory', '', ...(report ? memoryUse(report.memory) : ['–'])),
        cell('jobs', 'number', report ? count(report.jobs) : '–'),
        cell('clients', 'number', report ? count(report.clients) : '–'),
        cell('AOF', 'number', report ? aofState(report.aof) : '–'),
        cell('spilled', 'number', report?.spill ? spillState(report.spill) : '–'),
        cell('version', '', report?.version ?? '–'),
        cell('uptime', 'number', report ? span(report.uptime) : '–'),
        cell('last seen', 'number', member.myself || member.heard === null ? '–' : `${span(member.heard)} ago`),
      );
    }),
  );
}
