<?php

declare(strict_types=1);

namespace Disque;

use Closure;
use InvalidArgumentException;
use Throwable;

/**
 * The commands that both frameworks use. All durations are seconds.
 *
 * @internal
 */
final class Jobs
{
    /** The least delay of a copy until its NACK sets the real one. A worker that got it earlier would lose it again. */
    private const HOLD_SECONDS = 30;
    /** The least delay of a job that returns to the front of its queue, so that workers reach the jobs behind it. */
    private const RETURN_SECONDS = 1;

    private readonly Connection $connection;
    private bool $mayNack = false;

    /**
     * @param float $lease how long a worker may keep a job without extending its lease
     * @param int $maxDeliveries 0 means no limit
     * @param Closure(): bool $isStopping whether a signal has told this process's worker to stop
     */
    public function __construct(
        private readonly Settings $settings,
        public readonly float $lease,
        private readonly int $maxDeliveries,
        Closure $isStopping,
    ) {
        $this->connection = new Connection($settings, $isStopping);
    }

    /**
     * Adds a job and returns its ID.
     *
     * @param Delivery|null $finished a job whose work is done, and which the new one may replace
     */
    public function add(string $queue, string $body, float $delay, ?Delivery $finished = null): string
    {
        $request = new AddRequest($this->serverName($queue), $body, $this->addOptions($delay), $finished);
        return $request->send($this->connection);
    }

    /**
     * Stores jobs that no worker gets before their commit.
     *
     * @param non-empty-list<string> $bodies
     * @param non-empty-list<int> $delays one for each body
     */
    public function prepare(string $queue, array $bodies, array $delays): Batch
    {
        $undelayed = $this->addOptions(0);
        $options = fn (int $index): array => $delays[$index] > 0 ? $this->addOptions($delays[$index]) : $undelayed;
        return Batch::prepare($this->connection, $this->serverName($queue), $bodies, $options);
    }

    /** Stores one job that no worker gets before its commit. Like `add`, this works for a worker of a full cluster. */
    public function prepareOne(string $queue, string $body, int $delay): Batch
    {
        return Batch::prepareOne($this->connection, $this->serverName($queue), $body, $this->addOptions($delay));
    }

    /**
     * Leases a job of the first queue that has one, and waits up to `$wait` for it.
     *
     * @param non-empty-list<string> $queues
     */
    public function fetch(array $queues, float $wait): ?Delivery
    {
        $queues = array_map($this->serverName(...), $queues);
        // The server would read `FROM pattern other` as a pattern, but not a longer list.
        $queues = strcasecmp($queues[0], 'pattern') === 0 ? [...$queues, ...$queues, ...$queues] : $queues;
        $waiting = $wait > 0 ? ['TIMEOUT', (int) ceil($wait * 1000)] : ['NOHANG'];
        $options = [...$waiting, 'LEASE', self::duration($this->lease), 'WITHTOKEN', 'WITHATTEMPT', 'WITHATTRS'];
        $job = $this->connection->fetch(['GETJOB', ...$options, 'WITHCOUNTERS', 'FROM', ...$queues], $wait)[0] ?? null;
        if ($job === null) {
            return null;
        }
        Headroom::noteDelivery();
        return new Delivery($job);
    }

    /** Ends the job. This sends no token, so that a job that has outlived its lease does not run yet again. */
    public function acknowledge(Delivery $job): void
    {
        if (!$job->isReleased) {
            $job->isAcknowledged = true;
            $this->connection->noteAcknowledged($job->id);
            $this->connection->call(['ACKJOB', $job->id]);
        }
    }

    /**
     * Replaces the job by a copy at the back of its queue, which is due after `$delay`, and counts the attempt.
     * Returns the ID that the job has now, or null if it has ended elsewhere or another worker has it.
     *
     * NACK returns a job to the front, where one that is released again and again holds up all others. So it serves
     * only while the cluster accepts no copy, as when the queue is full. The job then keeps its old body.
     *
     * With an `$error`, a delayed copy has the state `retrying`, and shows that error with its trace.
     */
    public function release(Delivery $job, string $body, float $delay, ?Throwable $error): ?string
    {
        $isNacked = $error && $delay > 0 && $this->mayNack();
        $options = $this->copyOptions($job, $delay, $error, $isNacked);
        $replacement = new ReplaceRequest($job, $body, $options);
        $id = $job->isAcknowledged
            ? (new AddRequest($job->queue, $body, $options))->send($this->connection)
            : $replacement->send($this->connection);
        $reason = $error ? ['REASON', Failure::report($error)] : [];
        if ($id === null) {
            // A paused queue would hold a delayed job back until it is resumed.
            $delay = max($delay, $replacement->isQueuePaused ? 0 : self::RETURN_SECONDS);
            $backoff = ['DELAY', self::duration($delay), ...$reason];
            // The framework decides when the retries end. The delivery limit is only for crashes.
            $counting = $job->isLast($this->maxDeliveries) ? ['NOCOUNT'] : [];
            $id = $this->nack($job->id, $job->token, [...$backoff, ...$counting]) ? $job->id : null;
        } elseif ($isNacked) {
            // With the first token, a late resend cannot take the copy from a worker.
            $this->nack($id, 1, ['DELAY', self::duration($delay), ...$reason]);
        }
        $job->isReleased = $id !== null;
        return $id;
    }

    public function deadLetter(Delivery $job, Throwable $error): void
    {
        $this->nack($job->id, $job->token, ['DEAD', 'REASON', Failure::report($error)]);
    }

    public function extendLease(Delivery $job, float $lease): void
    {
        $this->connection->call(['WORKING', $job->id, 'FOR', self::duration($lease), 'TOKEN', $job->token]);
    }

    public function statistics(string $queue): Statistics
    {
        return new Statistics($this->connection, $this->serverName($queue));
    }

    public function purge(string $queue): void
    {
        $this->connection->call(['QPURGE', $this->serverName($queue)]);
    }

    /** Returns the name by which the application knows the job's queue. */
    public function queueOf(Delivery $job): string
    {
        return substr($job->queue, strlen($this->settings->prefix));
    }

    /**
     * @param bool $isNacked whether the copy gets a NACK at once, which the server counts as a failed delivery
     * @return list<string|int>
     */
    private function copyOptions(Delivery $job, float $delay, ?Throwable $error, bool $isNacked): array
    {
        $options = $this->addOptions($isNacked ? max($delay, self::HOLD_SECONDS) : $delay, (int) $isNacked);
        $attributes = [
            Delivery::EARLIER_ATTEMPTS => $job->attempt - (int) $isNacked,
            Delivery::NEXT_ATTEMPT => $isNacked ? $job->attempt + 1 : null,
            'last-error' => $error ? Failure::summary($error) : null,
        ];
        foreach (array_filter($attributes) as $name => $value) {
            array_push($options, 'ATTR', $name, $value);
        }
        return $options;
    }

    /** @return list<string|int> */
    private function addOptions(float $delay, int $extraDeliveries = 0): array
    {
        $maxDeliveries = $this->maxDeliveries > 0 ? $this->maxDeliveries + $extraDeliveries : 0;
        $options = ['MAXDELIVERIES', $maxDeliveries, 'RETRY', self::duration($this->lease)];
        $ttl = $this->settings->ttl;
        $options = $ttl === null ? $options : [...$options, 'TTL', self::duration($ttl + max(0, $delay))];
        return $delay > 0 ? [...$options, 'DELAY', self::duration($delay)] : $options;
    }

    /** Whether the user has the permission, without which a copy would stay held. */
    private function mayNack(): bool
    {
        try {
            return $this->mayNack = $this->mayNack || $this->connection->call(['NACK']) === 0;
        } catch (Refused) {
            return false;
        }
    }

    /**
     * Returns false if the job has ended or another worker has it.
     *
     * @param list<string> $options
     */
    private function nack(string $id, int $token, array $options): bool
    {
        try {
            $this->connection->call(['NACK', $id, ...$options, 'TOKEN', $token]);
            return true;
        } catch (Refused $refusal) {
            return $refusal->startsWith('STALE') || $refusal->startsWith('CANCELLED') ? false : throw $refusal;
        }
    }

    private function serverName(string $queue): string
    {
        if (str_contains($queue, '*')) {
            throw new InvalidArgumentException("The queue name \"$queue\" contains *, which is a wildcard in disque");
        }
        return $this->settings->prefix . $queue;
    }

    private static function duration(float $seconds): string
    {
        return (int) round($seconds * 1000) . 'ms';
    }
}
