<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Disque\Jobs;
use Disque\Statistics;
use Illuminate\Contracts\Queue\ClearableQueue;
use Illuminate\Contracts\Queue\Queue as QueueContract;
use Illuminate\Queue\Queue;
use UnitEnum;

/** Laravel's queue on disque. Parameters are `mixed` where Laravel's interfaces declare no type. */
final class DisqueQueue extends Queue implements QueueContract, ClearableQueue
{
    use AddsJobs;

    private const BLOCK_SECONDS = 1;

    /** @var list<string> the worker's queues that it has yet to try in this round */
    private array $untried = [];
    /** @var list<string> */
    private array $tried = [];
    private bool $isWorker = false;

    /** @internal */
    public function __construct(private readonly Jobs $jobs, private readonly mixed $default, bool $afterCommit)
    {
        $this->dispatchAfterCommit = $afterCommit;
    }

    /**
     * Announces the queues that the worker will pass to `pop`, in their order.
     *
     * @param list<string> $queues
     * @internal
     */
    public function beginRound(array $queues): void
    {
        [$this->untried, $this->tried] = [array_map($this->getQueue(...), $queues), []];
    }

    /**
     * Blocks only at the last queue of a round, and then on all that were tried, which leaves out paused ones.
     *
     * Blocking earlier would hold up the later queues. Never blocking would starve a queue with a rate limit, because
     * the worker sleeps after each empty round.
     */
    public function pop(mixed $queue = null): ?DisqueJob
    {
        $this->isWorker = true;
        $queue = $this->getQueue($queue);
        $position = array_search($queue, $this->untried, true);
        if ($position !== false) {
            $this->tried[] = $queue;
            $this->untried = array_slice($this->untried, $position + 1);
        }
        $blocks = $position !== false && !$this->untried;
        $delivery = $blocks ? $this->jobs->fetch($this->tried, self::BLOCK_SECONDS) : $this->jobs->fetch([$queue], 0);
        if (!$delivery && !$this->untried) {
            WorkerState::skipSleepIfStopping();
        }
        return $delivery ? new DisqueJob($this->container, $this->jobs, $delivery, $this->connectionName) : null;
    }

    public function size(mixed $queue = null): int
    {
        return $this->statistics($queue)->unfinished();
    }

    public function pendingSize(mixed $queue = null): int
    {
        return $this->statistics($queue)->totals()['len'];
    }

    public function delayedSize(mixed $queue = null): int
    {
        return $this->statistics($queue)->delayed();
    }

    public function reservedSize(mixed $queue = null): int
    {
        return $this->statistics($queue)->totals()['in-flight'];
    }

    public function creationTimeOfOldestPendingJob(mixed $queue = null): ?int
    {
        $statistics = $this->statistics($queue)->totals();
        return $statistics['len'] > 0 ? $this->currentTime() - $statistics['oldest'] : null;
    }

    public function clear(mixed $queue = null): int
    {
        $size = $this->size($queue);
        $this->jobs->purge($this->getQueue($queue));
        return $size;
    }

    /** Returns a queue's name without the prefix. Newer versions of Laravel allow enums, and can forward a queue. */
    public function getQueue(mixed $queue): string
    {
        $queue = $queue ?: $this->default;
        $name = (string) ($queue instanceof UnitEnum ? $queue->value ?? $queue->name : $queue);
        return method_exists($this, 'resolveQueue') ? $this->resolveQueue($name) : $name;
    }

    private function statistics(mixed $queue): Statistics
    {
        return $this->jobs->statistics($this->getQueue($queue));
    }
}
