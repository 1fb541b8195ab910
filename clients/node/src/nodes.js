// Which node to talk to, and connections that are not shared while they wait.

import { ErrorReply, RESP_TYPES, createClient } from '@redis/client';

import { Refused, Unreachable } from './errors.js';

const DEFAULT_PORT = 7711;
const BYTES = { typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer } };

/** No connection, or it ended, or no reply came in time. */
export class ConnectionFailed extends Error {}

/** From `host:port`, `disque://user:password@host:port`, several of them in an array or with commas between. */
export function addresses(nodes) {
  const urls = [nodes].flat().flatMap((text) => String(text).split(/[,;]\s*(?=(?:disques?|rediss?):\/\/)/));
  // Errors quote nothing: any part of a malformed URL may be the password.
  return urls.flatMap((text) => {
    const [, scheme = 'disque', credentials, hosts] = /^(?:([^:]+):\/\/)?(?:(.*)@)?(.*)$/.exec(text);
    if (!['disque', 'disques', 'redis', 'rediss'].includes(scheme)) {
      throw new TypeError('invalid address: write host:port or disque://:password@host:port');
    }
    const colon = credentials?.indexOf(':') ?? -1;
    const username = decodeURIComponent(credentials?.slice(0, Math.max(colon, 0)) ?? '') || undefined;
    const password = credentials === undefined ? undefined : decodeURIComponent(credentials.slice(colon + 1));
    const tls = scheme === 'disques' || scheme === 'rediss';
    return hosts.split(',').map((host) => {
      const url = `http://${host.trim() || 'localhost'}`;
      if (!URL.canParse(url)) throw new TypeError('invalid address: expected a host, and a port number up to 65535');
      const { hostname, port } = new URL(url);
      return { host: hostname.replace(/^\[|\]$/g, ''), port: Number(port || (/:80$/.test(host) ? 80 : DEFAULT_PORT)), username, password, tls };
    });
  });
}

const nameOf = ({ host, port }) => `${host}:${port}`;
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** The nodes of a cluster, and connections to the best of them. */
export class Nodes {
  constructor(nodes, { connectTimeout, replyTimeout, rounds, refresh }) {
    Object.assign(this, { connectTimeout, replyTimeout, rounds, refresh });
    this.seeds = addresses(nodes);
    /** The nodes of the cluster, the best first, as a node said lately. */
    this.known = [];
    this.idle = [];
    this.isClosed = false;
  }

  /** A connection that nobody uses, or a new one. */
  async take() {
    while (this.idle.length > 0) {
      const link = this.idle.pop();
      if (!link.client.isReady) continue;
      if (performance.now() - link.greeted < this.refresh) return link;
      try {
        if (!(await this.#greet(link))) return link;
      } catch {
        // Another node will be found.
      }
      drop(link);
    }
    return this.#find();
  }

  giveBack(link) {
    if (this.isClosed) drop(link);
    else this.idle.push(link);
  }

  close() {
    this.isClosed = true;
    this.idle.splice(0).forEach(drop);
  }

  /** Tries all that is known, the best first, round after round. */
  async #find() {
    const tried = new Map();
    for (let round = 0, wait = 50; round < this.rounds; round++, wait = Math.min(wait * 2, 2000)) {
      if (round > 0) await pause(wait);
      const visited = new Set();
      let second;
      for (;;) {
        const address = [...this.known, ...this.seeds].find((each) => !visited.has(nameOf(each)));
        if (!address) break;
        visited.add(nameOf(address));
        let link;
        try {
          link = await this.#open(address);
          if (!(await this.#greet(link))) {
            if (second) drop(second);
            return link;
          }
        } catch (error) {
          if (link) drop(link);
          if (error instanceof Refused && error.code !== 'LOADING') {
            if (second) drop(second);
            throw error;
          }
          tried.set(nameOf(address), error.message);
          continue;
        }
        // It knows a better one, and is taken only if that fails.
        if (second && second.priority <= link.priority) drop(link);
        else {
          if (second) drop(second);
          second = link;
        }
      }
      if (second) return second;
    }
    const reasons = [...tried].map(([address, reason]) => `${address}: ${reason}`).join('; ');
    throw new Unreachable(`no node could be reached (${reasons}); is a server running there?`);
  }

  async #open(address) {
    const { host, port, username, password, tls } = address;
    const client = createClient({
      username,
      password,
      RESP: 2,
      disableOfflineQueue: true,
      // Nothing is sent twice behind our back.
      socket: { host, port, tls, connectTimeout: this.connectTimeout, reconnectStrategy: false },
    });
    client.on('error', () => {}); // whoever waits for a reply hears of it
    try {
      await client.connect();
    } catch (error) {
      if (error instanceof ErrorReply) throw new Refused(error.message);
      throw new ConnectionFailed(error.message || error.code || String(error));
    }
    return { address, client, greeted: 0, priority: 1 };
  }

  /** Asks a node for the others; whether one of them would serve better. */
  async #greet(link) {
    const reply = await ask(link, ['HELLO'], this.replyTimeout);
    link.greeted = performance.now();
    if (!Array.isArray(reply) || reply.length < 2) return false;
    const own = String(reply[1]);
    const nodes = reply.slice(2).map(([id, host, port, priority]) => {
      return { ...link.address, id: String(id), host: String(host), port: Number(port), priority: Number(priority) };
    });
    link.priority = nodes.find((node) => node.id === own)?.priority ?? 1;
    const reachable = nodes.filter((node) => node.host).sort((a, b) => a.priority - b.priority);
    // A lone node may know itself by an address that clients cannot use.
    this.known = reachable.length > 1 ? reachable : [];
    return reachable.some((node) => node.priority < link.priority);
  }
}

/** Sends a command on a connection of its own; rejects with `Refused` or `ConnectionFailed`. */
export async function ask(link, words, limit, signal) {
  let timer;
  const late = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new ConnectionFailed(`no reply in ${limit} ms`)), limit);
    signal?.addEventListener('abort', () => reject(signal.reason), { once: true });
  });
  const reply = link.client.sendCommand(words.map((word) => (Buffer.isBuffer(word) ? word : String(word))), BYTES);
  reply.catch(() => {}); // whoever gave up does not look
  try {
    return await Promise.race([reply, late]);
  } catch (error) {
    if (error instanceof ErrorReply) throw new Refused(error.message);
    if (error instanceof ConnectionFailed || signal?.aborted) throw error;
    throw new ConnectionFailed(error.message || String(error));
  } finally {
    clearTimeout(timer);
    late.catch(() => {});
  }
}

export function drop(link) {
  if (link.client.isOpen) link.client.destroy();
}
