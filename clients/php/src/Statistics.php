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
    public function __construct(private readonly Connection $connection, private readonly string $queue)
    {
    }

    /** @return array{len: int, delayed: int, in-flight: int, oldest: int, retrying: int} */
    public function totals(): array
    {
        $reply = $this->connection->call(['QSTAT', $this->queue, 'GLOBAL']);
        return Fields::of($reply) + ['len' => 0, 'delayed' => 0, 'retrying' => 0, 'in-flight' => 0, 'oldest' => 0];
    }

    /** Counts the jobs that wait for their delay or their retry. */
    public function delayed(): int
    {
        $totals = $this->totals();
        return $totals['delayed'] + $totals['retrying'];
    }

    public function unfinished(): int
    {
        $totals = $this->totals();
        return $totals['len'] + $totals['delayed'] + $totals['retrying'] + $totals['in-flight'];
    }
}
