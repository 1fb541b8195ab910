<?php

declare(strict_types=1);

namespace Disque;

use Closure;
use SensitiveParameter;

/**
 * Chooses a node, and repeats a command at another one after a failure. Every command must be safe to repeat.
 *
 * A node is *healthy* unless it is being drained or is cut off from its cluster. A *probe* finds that out: HELLO shows
 * a drain, and a node that is cut off answers SENTINEL MASTER with IDONTKNOW. The connection uses the first healthy
 * node of the URL. If there is none, it uses any that answers, because that may be the last one that runs.
 *
 * @internal
 */
final class Connection
{
    /** Seconds after which a process gives a command up, if it has never fetched a job. */
    private const PRODUCER_DEADLINE = 5;
    /** A worker tries for longer, so that it can still end its job after a failover. */
    public const WORKER_DEADLINE = 30;
    /** Seconds by which a reply may be late. A job that is in a late reply loses an attempt, so this is generous. */
    public const REPLY_TIMEOUT = 3;
    /** The first pass over the nodes gives each `probe_timeout` to answer. Later passes give this multiple of it. */
    private const LATER_PROBE_FACTOR = 6;
    /** Seconds between the attempts at a command, from the third attempt on. */
    private const RETRY_PAUSE = 0.2;
    /** Seconds between a worker's checks that its node is still healthy. */
    private const PROBE_INTERVAL = 1;
    /** The priorities that HELLO shows for a node that answers its peers, and for one that is being drained. */
    private const NORMAL_PRIORITY = 1;
    private const LEAVING_PRIORITY = 100;

    /** @var array<int, string> this worker's name by its process ID, which changes at a fork */
    private static array $names = [];

    private readonly Nodes $nodes;
    private ?Socket $socket = null;
    private int|false $processId = false;
    private bool $isWorker = false;
    private Deadline $nextProbe;
    private readonly RecentAcknowledgements $acknowledgements;

    /** @param Closure(): bool $isStopping whether a signal has told this process's worker to stop */
    public function __construct(private readonly Settings $settings, private readonly Closure $isStopping)
    {
        $this->nodes = new Nodes($settings->nodes);
        $this->nextProbe = new Deadline(0);
        $this->acknowledgements = new RecentAcknowledgements();
    }

    /** @param list<string|int> $command */
    public function call(array $command): mixed
    {
        return $this->repeat(
            fn (Socket $socket, Deadline $end): mixed => $socket->call($command, $end->within(self::REPLY_TIMEOUT)),
        );
    }

    /**
     * Sends a GETJOB that blocks for up to `$wait` seconds. First it leaves a node that is no longer healthy, even
     * while jobs keep coming: the other side of a network partition delivers the same jobs.
     *
     * Returns null instead of looking for a node if the worker is stopping.
     *
     * @param list<string|int> $command
     */
    public function fetch(array $command, float $wait): mixed
    {
        $this->isWorker = true;
        if ($this->nextProbe->hasPassed()) {
            $this->leaveUnhealthyNode();
        }
        $attempt = function (Socket $socket) use ($command, $wait): mixed {
            self::name($socket);
            return $socket->call($command, new Deadline($wait + self::REPLY_TIMEOUT));
        };
        try {
            return $this->repeat($attempt, isAbandoned: $this->isStopping);
        } catch (Unavailable $error) {
            return ($this->isStopping)() ? null : throw $error;
        }
    }

    /** Returns the seconds after which this process gives up adding a job. */
    public function dispatchTimeout(): float
    {
        return $this->settings->deadline ?? ($this->isWorker ? self::WORKER_DEADLINE : self::PRODUCER_DEADLINE);
    }

    /** Remembers the job, so that the next healthy node gets its acknowledgement too. */
    public function noteAcknowledged(string $id): void
    {
        $this->acknowledgements->add($id);
    }

    /**
     * Calls `$attempt` with one node after another, until it succeeds, gets a final refusal or reaches the deadline.
     *
     * @param Closure(Socket, Deadline): mixed $attempt
     * @param float|null $timeout by default that of a dispatch. A worker waits longer, to end its job after a failover.
     * @param (Closure(): bool)|null $isAbandoned whether to give up before the deadline
     */
    public function repeat(Closure $attempt, ?float $timeout = null, ?Closure $isAbandoned = null): mixed
    {
        $timeout ??= max($this->dispatchTimeout(), $this->isWorker ? self::WORKER_DEADLINE : 0);
        $deadline = new Deadline($timeout);
        $isOver = fn (): bool => $deadline->hasPassed() || ($isAbandoned && $isAbandoned());
        $socket = $this->takeSocket();
        $probeTimeout = $this->settings->probeTimeout;
        $failures = [];
        for ($round = 0; $round === 0 || !$isOver(); $round++) {
            // The second attempt follows at once, since the first may only have met a stale socket.
            if ($round > 1) {
                if ($deadline->secondsLeft() < 2 * self::RETRY_PAUSE) {
                    break;
                }
                usleep((int) (self::RETRY_PAUSE * 1e6));
            }
            if (!$socket) {
                $socket = $this->connect($probeTimeout, $deadline, $isOver, $failures);
                $probeTimeout = self::LATER_PROBE_FACTOR * $this->settings->probeTimeout;
            }
            if (!$socket) {
                continue;
            }
            $silenceTimer = $this->startSilenceTimer();
            try {
                $reply = $attempt($socket, $deadline);
                $this->socket = $socket;
                return $reply;
            } catch (Refused | Unavailable $error) {
                if ($error instanceof Refused && !$error->isTemporary()) {
                    $this->socket = $socket;
                    throw $error;
                }
                $failures[] = "{$socket->node->name}: {$error->getMessage()}";
                $this->noteIfSilent($error, $silenceTimer, $socket->node->name, $socket->peer);
                $this->nodes->leave($socket);
                $socket = null;
            }
        }
        throw new Unavailable('No disque node confirmed the command. ' . implode('; ', array_unique($failures)));
    }

    /**
     * Calls `$visit` once with each healthy node, except those found silent before. Ignores the calls that fail.
     *
     * @param Closure(Socket): mixed $visit
     */
    public function atEachNode(Closure $visit): void
    {
        $timeout = $this->settings->probeTimeout;
        foreach ($this->nodes->responsive() as [$address, $endpoint]) {
            $silenceTimer = $this->startSilenceTimer();
            try {
                $socket = new Socket($address, $endpoint, $this->settings->tls, new Deadline($timeout));
                if ($this->probe($socket, $address->credentials(), new Deadline($timeout))) {
                    $visit($socket);
                }
            } catch (Refused | Unavailable $error) {
                $this->noteIfSilent($error, $silenceTimer, $endpoint);
            }
        }
    }

    /** Lets `atEachNode` visit the silent nodes again if they are back. That costs no command unless there are any. */
    public function reviewSilentNodes(): void
    {
        $this->nodes->reviewSilence(
            fn (): bool => max(self::priorities($this->call(['HELLO']))) === self::NORMAL_PRIORITY,
        );
    }

    /** Probes the node in use, and drops its socket unless it is healthy. The next command then looks for a node. */
    private function leaveUnhealthyNode(): void
    {
        $socket = $this->takeSocket();
        if (!$socket) {
            return;
        }
        try {
            $isHealthy = $this->probe($socket, [], new Deadline(self::REPLY_TIMEOUT));
        } catch (Refused | Unavailable) {
            $isHealthy = false;
        }
        $this->socket = $isHealthy ? $socket : null;
        if (!$isHealthy) {
            $this->nodes->leave($socket);
        }
        $this->nextProbe = new Deadline(self::PROBE_INTERVAL);
    }

    /** Starts the timer by which `noteIfSilent` tells a timeout from a quick failure, such as a refused connection. */
    private function startSilenceTimer(): Deadline
    {
        return new Deadline($this->settings->probeTimeout / 2);
    }

    /** Marks a node as *silent* if this process has waited for it in vain, so that `atEachNode` does not wait again. */
    private function noteIfSilent(Refused|Unavailable $error, Deadline $silenceTimer, string ...$endpoints): void
    {
        if ($error instanceof Unavailable && $silenceTimer->hasPassed()) {
            $this->nodes->noteSilence(...$endpoints);
        }
    }

    /**
     * Removes the socket from this object while a command uses it. A signal handler may interrupt the command and send
     * its own, as Laravel's does at a timeout. It then opens another socket, instead of reading the wrong reply.
     *
     * Returns null in a forked child, which must not share its parent's socket.
     */
    private function takeSocket(): ?Socket
    {
        $socket = $this->processId === getmypid() ? $this->socket : null;
        [$this->socket, $this->processId] = [null, getmypid()];
        return $socket;
    }

    /**
     * Makes one pass over the nodes. Throws at once if all refuse this client for good, as with a wrong password.
     *
     * @param Closure(): bool $isOver whether to try no further node
     * @param list<string> $failures receives the cause at each node that cannot be used
     */
    private function connect(float $timeout, Deadline $deadline, Closure $isOver, array &$failures): ?Socket
    {
        [$fallback, $refusals] = [null, []];
        foreach ($this->nodes->candidates() as [$address, $endpoint]) {
            if ($isOver()) {
                return null;
            }
            $silenceTimer = $this->startSilenceTimer();
            try {
                $socket = new Socket($address, $endpoint, $this->settings->tls, $deadline->within($timeout));
                if ($this->probe($socket, $address->credentials(), $deadline->within($timeout))) {
                    $this->acknowledgements->repeatAt($socket, $deadline->within(self::REPLY_TIMEOUT));
                    return $this->select($socket);
                }
                $fallback ??= $socket;
            } catch (Refused | Unavailable $error) {
                $failures[] = "$endpoint: {$error->getMessage()}";
                $this->noteIfSilent($error, $silenceTimer, $endpoint);
                if ($error instanceof Refused && !$error->isTemporary()) {
                    $refusals[spl_object_id($address)] = $error;
                }
            }
        }
        if (!$fallback && count($refusals) === count($this->settings->nodes)) {
            throw reset($refusals);
        }
        return $fallback ? $this->select($fallback) : null;
    }

    /**
     * Logs in, and returns whether the node is healthy, in one round trip. A node that is being drained still names a
     * master, and answers GETJOB NOHANG as if the queue were empty, so this also reads its priority from HELLO.
     *
     * @param list<string> $credentials
     */
    private function probe(Socket $socket, #[SensitiveParameter] array $credentials, Deadline $deadline): bool
    {
        $login = $credentials ? [['AUTH', ...$credentials]] : [];
        $socket->send([...$login, ['HELLO'], ServerVersion::COMMAND, ['SENTINEL', 'MASTER', 'disque']], $deadline);
        try {
            if ($login) {
                $socket->receive($deadline);
            }
            $hello = $socket->receive($deadline);
            ServerVersion::check($socket, $deadline);
            $socket->receive($deadline);
        } catch (Refused $refusal) {
            return $refusal->startsWith('IDONTKNOW') ? false : throw $refusal;
        }
        $ownId = $hello[1];
        return (self::priorities($hello)[$ownId] ?? 0) !== self::LEAVING_PRIORITY;
    }

    /**
     * @param list<mixed> $hello a version, the node's own ID, and then [ID, host, port, priority] for each node
     * @return array<string, int> the priority of each node, by its ID
     */
    private static function priorities(array $hello): array
    {
        return array_map(intval(...), array_column(array_slice($hello, 2), 3, 0));
    }

    private function select(Socket $socket): Socket
    {
        $this->nodes->select($socket);
        $this->nextProbe = new Deadline(self::PROBE_INTERVAL);
        return $socket;
    }

    /** Names the worker `host-random:pid`, if its user may. Containers can share a host name and a process ID. */
    private static function name(Socket $socket): void
    {
        if (!$socket->isNamed) {
            $name = sprintf('%s-%s:%d', gethostname(), bin2hex(random_bytes(4)), getmypid());
            $name = self::$names[(int) getmypid()] ??= preg_replace('/[^!-~]/', '_', $name);
            $socket->pipeline([['CLIENT', 'SETNAME', $name]], new Deadline(self::REPLY_TIMEOUT));
            $socket->isNamed = true;
        }
    }
}
