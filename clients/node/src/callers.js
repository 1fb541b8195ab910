// Tells whether a worker is waiting for the code that runs now, such as a handler or a hook.
//
// It reads the asynchronous stack trace. Unlike AsyncLocalStorage that costs nothing until it is asked, and it does not include
// work that a hook has only started, such as a server.

'use strict';

let count = 0;

class Callers {
  #name = `disque-client:worker:${++count}:awaits`;

  /**
   * Calls and awaits the application's code, under a name that shows in its stack traces.
   *
   * @type {<T>(call: () => T, check?: (result: unknown) => void) => Promise<T>}
   */
  run = {
    async [this.#name](/** @type {() => any} */ call, /** @type {((result: unknown) => void) | undefined} */ check) {
      const result = await call();
      check?.(result);
      return result;
    },
  }[this.#name];

  isAwaited() {
    const limit = Error.stackTraceLimit;
    Error.stackTraceLimit = Infinity;
    const { stack } = new Error();
    Error.stackTraceLimit = limit;
    return String(stack).includes(this.#name);
  }
}

module.exports = { Callers };
