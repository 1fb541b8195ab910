<?php

declare(strict_types=1);

namespace Disque;

use Closure;
use Generator;

/**
 * Adds many jobs to one queue, all or none: it stores them as prepared jobs, and then commits them with ENQUEUE.
 *
 * Both steps are safe to resend without keys. The jobs of a lost reply are never committed, and end after a day.
 *
 * @internal
 */
final class Batch
{
    /** The limits of one round trip. A node stores it without a pause, and replicates up to 1 MiB in one message. */
    private const PART_JOBS = 500;
    private const PART_BYTES = 1 << 20;
    /** The most IDs in one command, which is also the server's limit for a batch. */
    private const MOST_IDS = 10_000;
    private const FIRST_STATUS_CHECK = '5m';
    /** Tells the server that every commit has the option PREPARED, so that a plain ENQUEUE may run the job early. */
    private const COMMIT_ATTRIBUTE = ['ATTR', 'disque-commit', 'prepared'];
    /** Tells the server that nobody answers status checks, so that it ends the jobs of an abandoned batch. */
    private const CHECKS_ATTRIBUTE = ['ATTR', 'disque-checks', 'none'];
    /** Seconds in which a node takes over the jobs of a silent one. */
    private const TAKEOVER_TIMEOUT = 8;

    /** @var list<string> */
    private array $ids = [];

    public function __construct(private readonly Connection $connection, private readonly string $queue)
    {
    }

    /** Whether the user has the permissions. QSTAT shows that it may read the queue, as a repeated commit requires. */
    public function isPermitted(): bool
    {
        return $this->connection->repeat(function (Socket $socket, Deadline $deadline): bool {
            $commands = [['ENQUEUE'], ['CANCEL'], ['QSTAT', $this->queue]];
            $refusal = self::refusalAmong($socket->pipeline($commands, $deadline->within(Connection::REPLY_TIMEOUT)));
            return $refusal?->isTemporary() ? throw $refusal : !$refusal;
        }, $this->connection->dispatchTimeout());
    }

    /**
     * Stores the jobs, which no worker gets yet. Each round trip has the time of one dispatch.
     *
     * @param non-empty-list<string> $bodies
     * @param Closure(int): list<string|int> $options returns the options of ADDJOB for a body's index
     */
    public function prepare(array $bodies, Closure $options): void
    {
        $this->connection->reviewSilentNodes();
        try {
            foreach (self::parts($bodies, $options) as $part) {
                $attempt = fn (Socket $socket, Deadline $deadline): array => $this->store($part, $socket, $deadline);
                array_push($this->ids, ...$this->connection->repeat($attempt, $this->connection->dispatchTimeout()));
            }
        } catch (Refused | Unavailable $error) {
            $this->cancel();
            throw $error;
        }
    }

    /** Returns the ID of a prepared job. */
    public function id(int $index): string
    {
        return $this->ids[$index];
    }

    /** Queues the jobs. It waits as long as a worker does, because giving up leaves the outcome unknown. */
    public function commit(): void
    {
        [$all, $this->ids] = [$this->ids, []];
        $timeout = max(Connection::WORKER_DEADLINE, $this->connection->dispatchTimeout());
        try {
            foreach (array_chunk($all, self::MOST_IDS) as $ids) {
                if (!$this->connection->repeat(fn (Socket $node): bool => $this->enqueue($ids, $node), $timeout)) {
                    // The node may be cut off, and its commit would be lost with it.
                    $this->connection->atEachNode(
                        fn (Socket $node): array => self::sendCommit($ids, [], $node, self::TAKEOVER_TIMEOUT),
                    );
                }
            }
        } catch (Refused | Unavailable $error) {
            throw new Unavailable($error->getMessage() . '. The batch may have been added.', previous: $error);
        }
    }

    /** Removes the jobs, unless their commit has begun. That only frees their memory, so a failure is ignored. */
    public function cancel(): void
    {
        [$all, $this->ids] = [$this->ids, []];
        try {
            foreach (array_chunk($all, self::MOST_IDS) as $ids) {
                $this->connection->call(['CANCEL', ...$ids]);
            }
        } catch (Refused | Unavailable) {
            return;
        }
    }

    /**
     * @param non-empty-list<string> $bodies
     * @return Generator<list<array{body: string, options: list<string|int>}>>
     */
    private static function parts(array $bodies, Closure $options): Generator
    {
        [$part, $bytes] = [[], 0];
        foreach ($bodies as $index => $body) {
            if ($part && (count($part) === self::PART_JOBS || $bytes + strlen($body) > self::PART_BYTES)) {
                yield $part;
                [$part, $bytes] = [[], 0];
            }
            $part[] = ['body' => $body, 'options' => $options($index)];
            $bytes += strlen($body);
        }
        yield $part;
    }

    /**
     * Returns the IDs. Jobs with different options each get an ADDJOB, because a node replicates those concurrently,
     * but several ADDJOBS one after another.
     *
     * @param list<array{body: string, options: list<string|int>}> $part
     * @return list<string>
     */
    private function store(array $part, Socket $socket, Deadline $deadline): array
    {
        $timeout = AddRequest::replicationTimeout($deadline);
        $attributes = [...self::COMMIT_ATTRIBUTE, ...self::CHECKS_ATTRIBUTE];
        $common = [(int) ($timeout * 1000), 'PREPARED', self::FIRST_STATUS_CHECK, ...$attributes];
        $single = fn (array $job): array => ['ADDJOB', $this->queue, $job['body'], ...$common, ...$job['options']];
        $commands = array_filter($part, fn (array $job): bool => $job['options'] !== $part[0]['options'])
            ? array_map($single, $part)
            : [['ADDJOBS', $this->queue, ...$common, ...$part[0]['options'], 'BODIES', ...array_column($part, 'body')]];
        $replies = $socket->pipeline($commands, $deadline->within($timeout + AddRequest::REPLY_TIMEOUT));
        $ids = is_array($replies[0]) ? $replies[0] : array_filter($replies, is_string(...));
        $refusal = self::refusalAmong($replies);
        if ($refusal) {
            $socket->pipeline([['CANCEL', ...$ids]], $deadline->within(AddRequest::REPLY_TIMEOUT));
            throw $refusal;
        }
        return $ids;
    }

    /**
     * Commits at one node, and returns whether that is enough: all others have received the commit, or this node has
     * committed every job itself and a majority knows it.
     *
     * ENQUEUE does not wait for the others. But CANCEL KEY asks each of them for an unknown key, on the same links.
     *
     * @param list<string> $ids
     */
    private function enqueue(array $ids, Socket $socket): bool
    {
        $checks = [['CANCEL', 'KEY', $this->queue, 'disque-commit:' . bin2hex(random_bytes(8))], ['HELLO']];
        [$count, $confirmation, $hello] = self::sendCommit($ids, $checks, $socket, Connection::REPLY_TIMEOUT);
        if (!$confirmation instanceof Refused) {
            return true;
        }
        return $count === count($ids)
            && preg_match('/^PARTIAL .* (\d+) nodes? did not answer/', $confirmation->getMessage(), $unanswered)
            && is_array($hello)
            && 2 * (int) $unanswered[1] < count(array_slice($hello, 2));
    }

    /**
     * Sends ENQUEUE and then the commands in `$after`, and returns all replies.
     *
     * @param list<string> $ids
     * @param list<list<string>> $after
     * @return list<mixed>
     */
    private static function sendCommit(array $ids, array $after, Socket $socket, float $timeout): array
    {
        $replies = $socket->pipeline([['ENQUEUE', ...$ids, 'PREPARED'], ...$after], new Deadline($timeout));
        return $replies[0] instanceof Refused ? throw $replies[0] : $replies;
    }

    /** @param list<mixed> $replies */
    private static function refusalAmong(array $replies): ?Refused
    {
        return current(array_filter($replies, fn (mixed $reply): bool => $reply instanceof Refused)) ?: null;
    }
}
