<?php

declare(strict_types=1);

namespace Disque;

use Closure;
use Generator;

/**
 * Adds jobs, all or none: it stores them as prepared jobs, and then commits them with ENQUEUE.
 *
 * Both steps are safe to resend without keys. The jobs of a lost reply are never committed, and become dead letters.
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
    /** Tells the server that every commit has the option PREPARED, so that a plain ENQUEUE may run the job early. */
    private const COMMIT_ATTRIBUTE = ['ATTR', 'disque-commit', 'prepared'];
    /** Tells the server that nobody answers status checks, so that it dead-letters the jobs of an abandoned batch. */
    private const CHECKS_ATTRIBUTE = ['ATTR', 'disque-checks', 'none'];
    private const OPTIONS = ['PREPARED', '5m', ...self::COMMIT_ATTRIBUTE, ...self::CHECKS_ATTRIBUTE];
    /** The most IDs in the text of an error. */
    private const MOST_NAMED = 20;
    /** Seconds in which a node takes over the jobs of a silent one. */
    private const TAKEOVER_TIMEOUT = 8;

    /** The refusal of a commit, because one of the jobs had already ended. */
    private ?Refused $gone = null;

    /** @param list<string> $ids */
    private function __construct(
        private readonly Connection $connection,
        private readonly string $queue,
        private array $ids,
        private bool $isBulk,
    ) {
    }

    /**
     * Stores jobs, which no worker gets yet. Each round trip has the time of one dispatch.
     *
     * @param non-empty-list<string> $bodies
     * @param Closure(int): list<string|int> $options returns the options of ADDJOB for a body's index
     */
    public static function prepare(Connection $connection, string $queue, array $bodies, Closure $options): self
    {
        $batch = new self($connection, $queue, [], true);
        $connection->reviewSilentNodes();
        try {
            foreach (self::parts($bodies, $options) as $part) {
                $attempt = fn (Socket $socket, Deadline $deadline): array => $batch->store($part, $socket, $deadline);
                array_push($batch->ids, ...$connection->repeat($attempt, $connection->dispatchTimeout()));
            }
        } catch (Refused | Unavailable $error) {
            $batch->cancel();
            throw $error;
        }
        return $batch;
    }

    /** @param list<string|int> $options */
    public static function prepareOne(Connection $connection, string $queue, string $body, array $options): self
    {
        $request = new AddRequest($queue, $body, [...self::OPTIONS, ...$options], isPrepared: true);
        return new self($connection, $queue, [$request->send($connection)], false);
    }

    /**
     * Returns one batch for each connection, so that an outage is waited for only once.
     *
     * @param array<self> $batches
     * @return array<self>
     */
    public static function merge(array $batches): array
    {
        $merged = [];
        foreach ($batches as $each) {
            $sum = $merged[spl_object_id($each->connection)] ??= new self($each->connection, $each->queue, [], false);
            array_push($sum->ids, ...$each->ids);
            $sum->isBulk = $sum->isBulk || $each->isBulk;
        }
        return $merged;
    }

    /** Returns the ID of a prepared job. */
    public function id(int $index): string
    {
        return $this->ids[$index];
    }

    /** Queues the jobs. It waits as long as a worker does, because giving up leaves the outcome unknown. */
    public function commit(): void
    {
        $timeout = max(Connection::WORKER_DEADLINE, $this->connection->dispatchTimeout());
        try {
            foreach (array_chunk($this->ids, self::MOST_IDS) as $ids) {
                if (!$this->connection->repeat(fn (Socket $node): bool => $this->enqueue($ids, $node), $timeout)) {
                    // The node may be cut off, and its commit would be lost with it.
                    $this->connection->atEachNode(
                        fn (Socket $node): array => $this->sendCommit($ids, [], $node, self::TAKEOVER_TIMEOUT),
                    );
                }
            }
        } catch (Refused | Unavailable $error) {
            $message = "{$error->getMessage()}. The batch may have been added. {$this->adviceIfUnresolved()}";
            throw new Unavailable($message, previous: $error);
        }
        if ($this->gone) {
            throw $this->gone;
        }
    }

    /** Removes the jobs. No worker gets them anyway, so a failure is only logged. */
    public function cancel(): void
    {
        try {
            foreach (array_chunk($this->ids, self::MOST_IDS) as $ids) {
                $this->connection->call(['CANCEL', ...$ids]);
            }
        } catch (Refused | Unavailable $error) {
            error_log("disque: jobs are rolled back, but not cancelled: {$error->getMessage()}. "
                . $this->adviceIfUnresolved());
        }
    }

    public function adviceIfUnresolved(): string
    {
        $others = count($this->ids) - self::MOST_NAMED;
        return 'Unless they are resolved with ENQUEUE or CANCEL, these jobs become dead letters within a day: '
            . implode(' ', array_slice($this->ids, 0, self::MOST_NAMED)) . ($others > 0 ? " and $others more" : '');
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
     * but several ADDJOBS one after another. So do those of a user who may not run ADDJOBS.
     *
     * @param list<array{body: string, options: list<string|int>}> $part
     * @return list<string>
     */
    private function store(array $part, Socket $socket, Deadline $deadline, bool $singly = false): array
    {
        $timeout = AddRequest::replicationTimeout($deadline);
        $common = [(int) ($timeout * 1000), ...self::OPTIONS];
        $single = fn (array $job): array => ['ADDJOB', $this->queue, $job['body'], ...$common, ...$job['options']];
        $commands = $singly || array_filter($part, fn (array $job): bool => $job['options'] !== $part[0]['options'])
            ? array_map($single, $part)
            : [['ADDJOBS', $this->queue, ...$common, ...$part[0]['options'], 'BODIES', ...array_column($part, 'body')]];
        $replies = $socket->pipeline($commands, $deadline->within($timeout + AddRequest::REPLY_TIMEOUT));
        $ids = is_array($replies[0]) ? $replies[0] : array_filter($replies, is_string(...));
        $refusal = self::refusalAmong($replies);
        if ($refusal?->startsWith('NOPERM') && $commands[0][0] === 'ADDJOBS') {
            return $this->store($part, $socket, $deadline, singly: true);
        }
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
     * Single jobs are spared that wait if the node has committed them itself.
     *
     * @param list<string> $ids
     */
    private function enqueue(array $ids, Socket $socket): bool
    {
        if (!$this->isBulk && $this->sendCommit($ids, [], $socket, Connection::REPLY_TIMEOUT)[0] === count($ids)) {
            return true;
        }
        $checks = [['CANCEL', 'KEY', $this->queue, 'disque-commit:' . bin2hex(random_bytes(8))], ['HELLO']];
        [$count, $confirmation, $hello] = $this->sendCommit($ids, $checks, $socket, Connection::REPLY_TIMEOUT);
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
    private function sendCommit(array $ids, array $after, Socket $socket, float $timeout): array
    {
        $replies = $socket->pipeline([['ENQUEUE', ...$ids, 'PREPARED'], ...$after], new Deadline($timeout));
        if ($replies[0] instanceof Refused) {
            // After GONE, the other jobs are committed all the same.
            $this->gone = $replies[0]->startsWith('GONE') ? $replies[0] : throw $replies[0];
        }
        return $replies;
    }

    /** @param list<mixed> $replies */
    private static function refusalAmong(array $replies): ?Refused
    {
        return current(array_filter($replies, fn (mixed $reply): bool => $reply instanceof Refused)) ?: null;
    }
}
