export interface ServerOptions {
  /** By default the environment variable `DISQUE_SERVER`, or `disque-server` from the PATH. */
  program?: string;
  /** Further arguments, such as `['--appendonly', 'yes']`. The log must stay on standard output. */
  args?: string[];
  /** How many milliseconds the start may take. */
  timeout?: number;
}

export interface TemporaryServer extends AsyncDisposable {
  /** `host:port`, for `Disque` and `Worker`. */
  readonly address: string;
  readonly port: number;
  readonly dir: string;
  /** Ends the server and removes its directory. This also happens when the process exits. */
  stop(): Promise<void>;
}

/** Starts an empty server on a free port of the loopback interface. */
export function startServer(options?: ServerOptions): Promise<TemporaryServer>;
