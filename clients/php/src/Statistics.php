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
    private const PAGE_SIZE = 5000;
    /** From this many jobs on, `unfinished` reuses a scan, because a producer may ask before each dispatch. */
    private const LARGE_BACKLOG = 1000;
    private const REUSE_SECONDS = 1;

    private int $retries = 0;
    private ?Deadline $nextScan = null;

    public function __construct(private readonly Connection $connection, private readonly string $queue)
    {
    }

    /** @return array{len: int, delayed: int, in-flight: int, oldest: int, nodes?: int} without retrying jobs */
    public function totals(): array
    {
        $reply = $this->connection->call(['QSTAT', $this->queue, 'GLOBAL']);
        return Fields::of($reply) + ['len' => 0, 'delayed' => 0, 'in-flight' => 0, 'oldest' => 0];
    }

    /** Counts the jobs that wait for their delay or their retry. */
    public function delayed(): int
    {
        $totals = $this->totals();
        return $totals['delayed'] + $this->retrying($totals['nodes'] ?? null);
    }

    public function unfinished(): int
    {
        $sum = fn (array $totals): int => $totals['len'] + $totals['delayed'] + $totals['in-flight'];
        $totals = $this->totals();
        if ($sum($totals) < self::LARGE_BACKLOG || ($this->nextScan?->hasPassed() ?? true)) {
            $this->retries = $this->retrying($totals['nodes'] ?? null);
            $this->nextScan = new Deadline(self::REUSE_SECONDS);
        }
        // A retry that falls due between the two counts is in neither, which must not make the queue seem empty.
        return $sum($totals) + $this->retries ?: $sum($this->totals());
    }

    public function mayCountRetries(): bool
    {
        try {
            return (bool) $this->connection->call(['JSCAN', 0, 'COUNT', 1, 'QUEUE', $this->queue]);
        } catch (Refused) {
            return false;
        }
    }

    /** Scans for the jobs in their backoff, which QSTAT does not count. Each node also lists its replicas. */
    private function retrying(?int $nodes): int
    {
        $found = $nodes === 1 ? [] : $this->connection->atEachNode($this->scan(...));
        return count(array_replace(...$found ?: [$this->connection->repeat($this->scan(...))]));
    }

    /** @return array<string, true> the IDs */
    private function scan(Socket $socket): array
    {
        [$cursor, $ids] = ['0', []];
        try {
            do {
                $command = ['JSCAN', $cursor, 'COUNT', self::PAGE_SIZE, 'QUEUE', $this->queue, 'STATE', 'retrying'];
                [$cursor, $page] = $socket->call($command, new Deadline(Connection::REPLY_TIMEOUT));
                $ids += array_fill_keys($page, true);
            } while ($cursor !== '0');
        } catch (Refused $refusal) {
            return $refusal->startsWith('NOPERM') ? [] : throw $refusal;
        }
        return $ids;
    }
}
