// The table `disque_outbox` and its SQL statements. All times come from the database's clock.
//
// Row -1 is the sender's lock. Its `job` names the owner, and its `due` is when the lock expires.

'use strict';

const { queryInTurn } = require('./turns.js');

/**
 * @typedef {(parts: TemplateStringsArray, ...values: any[]) => PromiseLike<any>} Sql Runs a statement, with its values as parameters.
 * @typedef {{ id: string, mark: string, xid: string }} Reservation `xid` is a transaction whose commit counts as the mark, or empty.
 * @typedef {{ id: string, queue: string, job: string, age: string }} Row `age` is in milliseconds.
 */

/** In a statement, these stand for the table's name, and for a text constant with that name. */
const TABLE = Symbol('table');
const TABLE_AS_TEXT = Symbol('table as text');

/** Returns the table's name in SQL. Without a schema, the connection's `search_path` finds it. @param {unknown} [schema] */
function tableName(schema) {
  if (schema === undefined) return 'disque_outbox';
  if (typeof schema !== 'string' || !/^[^\0]+$/.test(schema))
    throw new TypeError(`schema must be the name of a PostgreSQL schema, not '${String(schema)}'`);
  return `"${schema.replaceAll('"', '""')}".disque_outbox`;
}

/** @param {string} text */
const literal = (text) => `E'${text.replace(/['\\]/g, '$&$&')}'`;

/** @param {string} name */
const createTableSql = (name) => `CREATE TABLE IF NOT EXISTS ${name} (
  id bigserial PRIMARY KEY,
  queue text NOT NULL,
  job text NOT NULL,
  created timestamptz NOT NULL,
  due timestamptz,
  error text
)`;

/** @param {any} value */
const isPool = (value) => typeof value?.query === 'function' && typeof value.totalCount === 'number';

/** @param {any} value */
const isClient = (value) => ['query', 'connect', 'end'].every((method) => typeof value?.[method] === 'function');

/** Whether a test has made this client. It has no transaction to guard, so it gets only the INSERT. @param {any} value */
const isMockClient = (value) => isClient(value) && !value.connectionParameters;

/** @type {(client: import('../outbox.d.ts').OutboxClient) => Sql} */
function sqlOf(client) {
  return (parts, ...values) => {
    const text = parts.reduce((start, part, number) => `${start}$${number}${part}`);
    return isMockClient(client) ? client.query(text, values) : queryInTurn(client, text, values);
  };
}

/**
 * Runs each statement as a transaction of its own, which reads committed rows whatever the database's default is.
 *
 * The transaction is one message, so a frozen sender holds no lock of the database. Such a message takes no parameters,
 * and pg-native refuses it even with an empty list of them.
 *
 * @type {(client: { query(text: string): Promise<unknown> }) => Sql}
 */
function readCommittedSqlOf(client) {
  /** @type {(value: unknown) => string} */
  const constant = (value) => (Array.isArray(value) ? `ARRAY[${value.map(constant)}]::text[]` : literal(String(value)));
  return async (parts, ...values) => {
    const text = parts.reduce((start, part, number) => start + constant(values[number - 1]) + part);
    const results = await client.query(`SET TRANSACTION ISOLATION LEVEL READ COMMITTED; ${text}`);
    return [results].flat().at(-1);
  };
}

class OutboxTable {
  /** @type {Sql} */
  #sql;

  /** @param {string} name From `tableName`. @param {Sql} sql */
  constructor(name, sql) {
    // A name cannot be a parameter, so it becomes part of the statement's text.
    this.#sql = (parts, ...values) => {
      const [texts, parameters] = [[parts[0]], /** @type {unknown[]} */ ([])];
      for (const [at, value] of values.entries()) {
        if (value === TABLE) texts[texts.length - 1] += name + parts[at + 1];
        else if (value === TABLE_AS_TEXT) texts[texts.length - 1] += literal(name) + parts[at + 1];
        else texts[parameters.push(value)] = parts[at + 1];
      }
      return sql(Object.freeze(Object.assign(texts, { raw: Object.freeze([...texts]) })), ...parameters);
    };
  }

  /** Each statement commits by itself. @param {string} name @param {any} pool */
  static inPool(name, pool) {
    if (!isPool(pool)) throw new TypeError('the outbox needs a Pool of node-postgres');
    return new OutboxTable(name, readCommittedSqlOf(pool));
  }

  /**
   * Like `inPool`, but all statements of `use` run on one connection.
   *
   * @template T
   * @param {string} name
   * @param {any} pool
   * @param {(table: OutboxTable) => Promise<T>} use
   */
  static async withConnection(name, pool, use) {
    const client = await pool.connect();
    // A lost connection rejects the query, and also emits an error that would end the process.
    const ignore = () => {};
    client.on('error', ignore);
    let isBroken = true;
    try {
      const result = await use(new OutboxTable(name, readCommittedSqlOf(client)));
      isBroken = false;
      return result;
    } finally {
      client.release(isBroken);
      client.off('error', ignore);
    }
  }

  /** @param {string} name @param {any} client A client of node-postgres, or an adapter. */
  static inTransaction(name, client) {
    if (isPool(client)) throw new TypeError('the outbox needs the client of a transaction, not a pool');
    if (isClient(client)) return new OutboxTable(name, sqlOf(client));
    if (typeof client?.sql !== 'function')
      throw new TypeError('the outbox needs a client of node-postgres, or an adapter { sql } for another library');
    return new OutboxTable(name, (...query) => {
      const result = client.sql(...query);
      // Drizzle and Knex run a query only when it is awaited.
      if (typeof result?.then !== 'function') throw new TypeError("the adapter's sql must return its query's promise");
      return new Promise((resolve, reject) => void result.then(resolve, reject));
    });
  }

  /** Settles after the statements that a client has been given so far, since it runs them in order. @param {any} client */
  static async awaitPendingStatements(client) {
    if (!client.readyForQuery && !isMockClient(client)) await OutboxTable.inTransaction('', client).#sql`SELECT 1`;
  }

  /** `now()` would be the start of the transaction. @param {string} queue @param {string} job */
  async insert(queue, job) {
    await this.#sql`INSERT INTO ${TABLE} (queue, job, created) VALUES (${queue}, ${job}, statement_timestamp())`;
  }

  /**
   * Reserves the ID of a row that is inserted later, and marks the transaction with it. The mark is a local setting, so
   * PostgreSQL drops it when the transaction ends or its savepoint is rolled back.
   *
   * Outside a transaction, this statement commits by itself and loses the mark. So the next statement accepts that commit
   * instead. It must follow at once: a later commit may be that of a transaction that has rolled back the savepoint.
   *
   * @returns {Promise<Reservation | undefined>} Nothing if the adapter returns no rows, or this role may not choose an ID.
   */
  async reserve() {
    const result = await this.#sql`
      SELECT id::text, mark, txid_current()::text AS xid,
        set_config('disque.outbox', concat(current_setting('disque.outbox', true), mark), true) IS NULL
      FROM pg_get_serial_sequence(${TABLE_AS_TEXT}, 'id') AS name,
        LATERAL (SELECT CASE WHEN has_sequence_privilege(name, 'USAGE')
          AND has_column_privilege(${TABLE_AS_TEXT}, 'id', 'INSERT') THEN nextval(name) END AS id) AS reserved,
        concat('(', id, ')') AS mark`;
    return result?.rows?.[0]?.id ? result.rows[0] : undefined;
  }

  /** Resolves to a reservation for an INSERT that does not follow at once. @param {Reservation} reservation */
  async prolong(reservation) {
    const { rows } = await this.#sql`SELECT 1 WHERE txid_status(${reservation.xid}::bigint) = 'committed'`;
    return rows.length > 0 ? reservation : { ...reservation, xid: '' };
  }

  /**
   * Resolves to false, and inserts nothing, if the reservation is void. It removes the mark, since each statement reads them all.
   *
   * @type {(reservation: Reservation, queue: string, job: string) => Promise<boolean>}
   */
  async insertReserved({ id, mark, xid }, queue, job) {
    const { rows } = await this.#sql`
      INSERT INTO ${TABLE} (id, queue, job, created) OVERRIDING SYSTEM VALUE
      SELECT ${id}::bigint, ${queue}, ${job}, statement_timestamp()
      WHERE strpos(concat(current_setting('disque.outbox', true)), ${mark}) > 0
        OR txid_status(nullif(${xid}, '')::bigint) = 'committed'
      RETURNING set_config('disque.outbox', replace(current_setting('disque.outbox', true), ${mark}, ''), true) IS NULL`;
    return rows.length > 0;
  }

  /** Resolves to whether a row is due, and no sender has the lock. @param {string[]} skipped */
  async probe(skipped) {
    const { rows } = await this.#sql`
      SELECT id FROM ${TABLE}
      WHERE id > 0 AND (due IS NULL OR due <= now()) AND queue <> ALL(${skipped})
        AND NOT EXISTS (SELECT FROM ${TABLE} WHERE id = -1 AND due > now())
      ORDER BY id LIMIT 1`;
    return rows.length > 0;
  }

  /** Resolves to whether `owner` has got the lock. @param {string} owner */
  async lock(owner) {
    const { rowCount } = await this.#sql`
      INSERT INTO ${TABLE} (id, queue, job, created, due)
      VALUES (-1, '', ${owner}, now(), now() + interval '10 seconds')
      ON CONFLICT (id) DO UPDATE SET job = excluded.job, created = excluded.created, due = excluded.due
      WHERE disque_outbox.due <= now()`;
    return rowCount > 0;
  }

  /**
   * Reads from the lowest ID each time, because transactions do not commit in the order of their IDs.
   *
   * @param {string[]} skipped
   * @param {number} limit
   * @returns {Promise<Row[]>}
   */
  async read(skipped, limit) {
    const { rows } = await this.#sql`
      SELECT id, queue, job, 1000 * extract(epoch FROM now() - created) AS age FROM ${TABLE}
      WHERE id > 0 AND (due IS NULL OR due <= now()) AND queue <> ALL(${skipped})
      ORDER BY id LIMIT ${limit}`;
    return rows;
  }

  /** Resolves to the seconds since the first row was inserted, whether or not it is due, or to 0. */
  async ageOfOldest() {
    const { rows } = await this.#sql`
      SELECT extract(epoch FROM now() - created) AS age FROM ${TABLE} WHERE id > 0 ORDER BY id LIMIT 1`;
    return Math.max(0, Number(rows[0]?.age ?? 0));
  }

  /** @param {{ id: string, error: string, postpone: boolean }[]} failures */
  async recordErrors(failures) {
    await this.#sql`
      UPDATE ${TABLE} SET error = failure.error, due = CASE WHEN postpone THEN now() + interval '1 minute' END
      FROM json_to_recordset(${JSON.stringify(failures)}) AS failure (id bigint, error text, postpone boolean)
      WHERE disque_outbox.id = failure.id AND (postpone OR disque_outbox.error IS DISTINCT FROM failure.error)`;
  }

  /** Deletes rows, and releases the lock if `owner` still has it. @param {string[]} ids @param {string} [owner] */
  async delete(ids, owner = '') {
    // The array is one text, because Drizzle would make a parameter of each element.
    await this.#sql`DELETE FROM ${TABLE} WHERE id = ANY(${`{${ids}}`}) OR (id = -1 AND job = ${owner})`;
  }

  /** @returns {Promise<Omit<Row, 'age'> | undefined>} */
  async first() {
    return (await this.#sql`SELECT id, queue, job FROM ${TABLE} WHERE id > 0 ORDER BY id LIMIT 1`).rows[0];
  }
}

module.exports = { OutboxTable, createTableSql, isMockClient, tableName };
