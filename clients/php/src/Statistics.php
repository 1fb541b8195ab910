<?php

declare(strict_types=1);

namespace Disque;

/**
 * Counts the jobs of one queue on all nodes.
 *
 * @internal
 */
final class Statistics
{
    private bool $countsRetries = false;

    public function __construct(private readonly Connection $connection, private readonly string $queue)
    {
    }

    /** @return array{len: int, delayed: int, in-flight: int, oldest: int, retrying?: int} */
    public function totals(): array
    {
        $reply = $this->connection->call(['QSTAT', $this->queue, 'GLOBAL']);
        return Fields::of($reply) + ['len' => 0, 'delayed' => 0, 'in-flight' => 0, 'oldest' => 0];
    }

    /** Counts the jobs that wait for their delay or their retry. */
    public function delayed(): int
    {
        $totals = $this->totals();
        return $totals['delayed'] + ($totals['retrying'] ?? 0);
    }

    public function unfinished(): int
    {
        $totals = $this->totals();
        return $totals['len'] + $totals['delayed'] + ($totals['retrying'] ?? 0) + $totals['in-flight'];
    }

    /** Whether the server counts retrying jobs, as it does since 0.10.0. False if the user may not ask. */
    public function countsRetries(): bool
    {
        try {
            return $this->countsRetries = $this->countsRetries || isset($this->totals()['retrying']);
        } catch (Refused) {
            return false;
        }
    }
}
