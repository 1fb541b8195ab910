<?php

declare(strict_types=1);

namespace Disque;

use Closure;
use InvalidArgumentException;

/**
 * The commands that both frameworks use. All durations are seconds.
 *
 * @internal
 */
final class Jobs
{
    /** The attribute in which the copy of a released job counts the earlier attempts. */
    private const ATTEMPTS = 'earlier-attempts';

    private readonly Connection $connection;

    /**
     * @param float $lease how long a worker may keep a job without extending its lease
     * @param Closure(): bool $isStopping whether a signal has told this process's worker to stop
     */
    public function __construct(private readonly Settings $settings, public readonly float $lease, Closure $isStopping)
    {
        $this->connection = new Connection($settings, $isStopping);
    }

    /**
     * Adds a job and returns its ID.
     *
     * @param int $maxDeliveries 0 means no limit
     */
    public function add(string $queue, string $body, float $delay, int $maxDeliveries): string
    {
        $options = $this->addOptions($delay, $maxDeliveries);
        return (new AddRequest($this->serverName($queue), $body, $options))->send($this->connection);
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
        $job = $this->connection->fetch(['GETJOB', ...$options, 'FROM', ...$queues], $wait)[0] ?? null;
        if ($job === null) {
            return null;
        }
        $fields = self::fields(array_slice($job, 3));
        $earlierAttempts = (int) (self::fields($fields['attributes'] ?? [])[self::ATTEMPTS] ?? 0);
        return new Delivery($job[0], $job[1], $job[2], $fields['token'], $earlierAttempts + $fields['attempt']);
    }

    /** Ends the job. This sends no token, so that a job that has outlived its lease does not run yet again. */
    public function acknowledge(Delivery $job): void
    {
        $this->connection->noteAcknowledged($job->id);
        $this->connection->call(['ACKJOB', $job->id]);
    }

    /**
     * Replaces the job by a copy at the back of its queue, which is due after `$delay`, and counts the attempt.
     *
     * NACK returns a job to the front, where one that is released again and again holds up all others. So it serves
     * only while the cluster accepts no copy, as when it is full.
     */
    public function release(Delivery $job, float $delay, ?string $reason): void
    {
        $options = [...$this->addOptions($delay, maxDeliveries: 0), 'ATTR', self::ATTEMPTS, $job->attempt];
        $options = $reason === null ? $options : [...$options, 'ATTR', 'last-error', $reason];
        if (!(new ReplaceRequest($job, $options))->send($this->connection)) {
            $options = ['DELAY', self::duration(max(0, $delay))];
            $this->nack($job, $reason === null ? $options : [...$options, 'REASON', $reason]);
        }
    }

    public function deadLetter(Delivery $job, string $reason): void
    {
        $this->nack($job, ['DEAD', 'REASON', $reason]);
    }

    public function extendLease(Delivery $job, float $lease): void
    {
        $this->connection->call(['WORKING', $job->id, 'FOR', self::duration($lease), 'TOKEN', $job->token]);
    }

    /** @return array{len: int, delayed: int, in-flight: int, oldest: int} the totals of all nodes */
    public function statistics(string $queue): array
    {
        $reply = $this->connection->call(['QSTAT', $this->serverName($queue), 'GLOBAL']);
        return self::fields($reply ?? []) + ['len' => 0, 'delayed' => 0, 'in-flight' => 0, 'oldest' => 0];
    }

    public function purge(string $queue): void
    {
        $this->connection->call(['QPURGE', $this->serverName($queue)]);
    }

    /** @return list<string|int> */
    private function addOptions(float $delay, int $maxDeliveries): array
    {
        $options = ['MAXDELIVERIES', $maxDeliveries, 'RETRY', self::duration($this->lease)];
        $options = [...$options, 'TTL', self::duration($this->settings->ttl + max(0, $delay))];
        return $delay > 0 ? [...$options, 'DELAY', self::duration($delay)] : $options;
    }

    /** @param list<string> $options */
    private function nack(Delivery $job, array $options): void
    {
        try {
            $this->connection->call(['NACK', $job->id, ...$options, 'TOKEN', $job->token]);
        } catch (Refused $refusal) {
            // The job has ended or another worker has it, so there is nothing to return.
            if (!$refusal->startsWith('STALE') && !$refusal->startsWith('CANCELLED')) {
                throw $refusal;
            }
        }
    }

    /** Returns the name by which the application knows the job's queue. */
    public function queueOf(Delivery $job): string
    {
        return substr($job->queue, strlen($this->settings->prefix));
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

    /**
     * @param list<mixed> $list names and values in turn
     * @return array<string, mixed>
     */
    private static function fields(array $list): array
    {
        return array_column(array_chunk($list, 2), 1, 0);
    }
}
