<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Closure;
use Disque\Batch;
use Disque\CallStack;
use Disque\Refused;
use Disque\Unavailable;
use Illuminate\Bus\BatchRepository;
use Illuminate\Bus\DatabaseBatchRepository;
use Illuminate\Database\Connection;
use Illuminate\Queue\Attributes\Delay;
use Throwable;

/**
 * The method `bulk` of `DisqueQueue`. It is a trait, because it needs the protected methods of Laravel's queue.
 *
 * @internal
 */
trait AddsBatches
{
    /** Adds all jobs or none. Those that wait for a database transaction are a batch of their own. */
    public function bulk(mixed $jobs, mixed $data = '', mixed $queue = null): void
    {
        [$name, $immediate, $deferred] = [$this->getQueue($queue), [], []];
        foreach ((array) $jobs as $job) {
            $hasAttributes = is_object($job) && method_exists($this, 'getAttributeValue');
            $delay = $hasAttributes ? $this->getAttributeValue($job, Delay::class, 'delay') : $job->delay ?? null;
            $member = ['job' => $job, 'delay' => $delay, 'body' => $this->createPayload($job, $name, $data, $delay)];
            if ($this->shouldDispatchAfterCommit($job)) {
                $deferred[] = $member;
            } else {
                $immediate[] = $member;
            }
        }
        if ($immediate) {
            $this->addBatch($immediate, $queue);
        }
        if ($deferred) {
            $this->addBatchAfterCommit($deferred, $queue);
        }
    }

    /**
     * Only a transaction of the application makes a job wait. That of `Bus::batch` itself must see a refusal, so that
     * it rolls back the number of the batch's jobs.
     */
    protected function shouldDispatchAfterCommit(mixed $job): bool
    {
        $databases = $this->container->resolved('db') ? $this->container['db']->getConnections() : [];
        $open = array_sum(array_map(fn (Connection $database): int => $database->transactionLevel(), $databases));
        return $open > (int) self::isAddedByBatch($job) && parent::shouldDispatchAfterCommit($job);
    }

    /** @param non-empty-list<array{job: mixed, delay: mixed, body: string}> $members */
    private function addBatch(array $members, mixed $queue): void
    {
        $batch = $this->prepare($members, $queue);
        $isLocked = $this->isBatchLocked($members[0]['job']);
        if ($isLocked && !$batch) {
            $this->afterCommit(fn () => $this->addCountedMembers($members, $queue));
            return;
        }
        try {
            $this->enqueueMembers($members, $queue, fn (int $index): ?string => $batch?->id($index));
        } catch (Throwable $error) {
            $batch?->cancel();
            throw $error;
        }
        $isLocked ? $this->afterCommit($batch->commit(...)) : $batch?->commit();
    }

    /**
     * Adds jobs singly after Laravel has committed their number. After a failure it subtracts the missing ones,
     * because the batch would wait for them forever.
     *
     * @param non-empty-list<array{job: mixed, delay: mixed, body: string}> $members
     */
    private function addCountedMembers(array $members, mixed $queue): void
    {
        foreach ($members as $index => $member) {
            try {
                $this->enqueueMembers([$member], $queue, fn () => null);
            } catch (Refused | Unavailable $error) {
                $steps = fn (array $each): int => 1 + count($each['job']->chained ?? []);
                $missing = array_sum(array_map($steps, array_slice($members, $index)));
                $this->container[BatchRepository::class]->incrementTotalJobs($member['job']->batchId, -$missing);
                throw $error;
            }
        }
    }

    /** @param non-empty-list<array{job: mixed, delay: mixed, body: string}> $members */
    private function addBatchAfterCommit(array $members, mixed $queue): void
    {
        // Laravel defers each member itself, and runs all these callbacks in their order.
        $state = (object) ['batch' => null];
        $this->afterCommit(fn () => $state->batch = $this->prepare($members, $queue));
        $this->enqueueMembers($members, $queue, fn (int $index): ?string => $state->batch?->id($index));
        $this->afterCommit(fn () => $state->batch?->commit());
    }

    /** @param non-empty-list<array{job: mixed, delay: mixed, body: string}> $members */
    private function prepare(array $members, mixed $queue): ?Batch
    {
        $delays = array_map(fn (array $member): int => $this->secondsUntil($member['delay'] ?? 0), $members);
        return $this->jobs->prepare($this->getQueue($queue), array_column($members, 'body'), $delays);
    }

    /**
     * Raises Laravel's events for each member, and adds it singly if it was not prepared.
     *
     * @param non-empty-list<array{job: mixed, delay: mixed, body: string}> $members
     * @param Closure(int): ?string $preparedId
     */
    private function enqueueMembers(array $members, mixed $queue, Closure $preparedId): void
    {
        foreach ($members as $index => ['job' => $job, 'delay' => $delay, 'body' => $body]) {
            $add = fn (): string => $preparedId($index) ?? $this->add($body, $queue, $this->secondsUntil($delay ?? 0));
            $this->enqueueUsing($job, $body, $queue, $delay, $add);
        }
    }

    /**
     * Whether `Bus::batch` is adding this job in a transaction of its own on SQLite. A worker that finished the job
     * meanwhile would get "database is locked", where other databases make it wait.
     */
    private function isBatchLocked(mixed $job): bool
    {
        if (!self::isAddedByBatch($job)) {
            return false;
        }
        $database = $this->container['db']->connection($this->container['config']['queue.batching.database']);
        return $database->getDriverName() === 'sqlite' && $database->transactionLevel() === 1;
    }

    private static function isAddedByBatch(mixed $job): bool
    {
        return isset($job->batchId) && CallStack::find(DatabaseBatchRepository::class);
    }

    /** Runs a step after the current database transaction, or now if there is none. */
    private function afterCommit(Closure $step): void
    {
        $this->container->bound('db.transactions') ? $this->container['db.transactions']->addCallback($step) : $step();
    }
}
