<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Disque\Batch;
use Disque\CallStack;
use Disque\Refused;
use Disque\Unavailable;
use Illuminate\Bus\DatabaseBatchRepository;
use Illuminate\Database\Connection;
use Illuminate\Queue\Attributes\Delay;
use Throwable;

/**
 * The methods of `DisqueQueue` that add jobs. It is a trait, because it needs the protected methods of Laravel's queue.
 *
 * A job that waits for a database transaction is prepared at once, so that a refusal rolls the transaction back.
 *
 * @internal
 */
trait AddsJobs
{
    public function push(mixed $job, mixed $data = '', mixed $queue = null): mixed
    {
        return $this->later(null, $job, $data, $queue);
    }

    public function later(mixed $delay, mixed $job, mixed $data = '', mixed $queue = null): mixed
    {
        $body = $this->createPayload($job, $this->getQueue($queue), $data, $delay);
        $add = fn (string $body): string => $this->add($body, $queue, $this->secondsUntil($delay ?? 0));
        try {
            if ($this->shouldDispatchAfterCommit($job)) {
                $batch = $this->jobs->prepareOne($this->getQueue($queue), $body, $this->secondsUntil($delay ?? 0));
                PendingJobs::follow($this->container, $batch, [$job]);
                $add = fn (): string => $batch->id(0);
            }
            return $this->enqueueUsing($job, $body, $queue, $delay, $add);
        } catch (Refused | Unavailable $error) {
            UniqueJobs::unlockRefused($this->container, $job);
            throw $error;
        }
    }

    /** @param array<mixed> $options */
    public function pushRaw(mixed $payload, mixed $queue = null, array $options = []): string
    {
        return $this->add($payload, $queue, 0);
    }

    /** Adds all jobs or none. Those that wait for a database transaction are a batch of their own. */
    public function bulk(mixed $jobs, mixed $data = '', mixed $queue = null): void
    {
        [$name, $immediate, $deferred] = [$this->getQueue($queue), [], []];
        $isInOwnTransaction = $this->isInTransactionOfBatch();
        foreach ((array) $jobs as $job) {
            $hasAttributes = is_object($job) && method_exists($this, 'getAttributeValue');
            $delay = $hasAttributes ? $this->getAttributeValue($job, Delay::class, 'delay') : $job->delay ?? null;
            $member = ['job' => $job, 'delay' => $delay, 'body' => $this->createPayload($job, $name, $data, $delay)];
            if ($isInOwnTransaction || $this->shouldDispatchAfterCommit($job)) {
                $deferred[] = $member;
            } else {
                $immediate[] = $member;
            }
        }
        if ($immediate) {
            $this->prepare($immediate, $queue)->commit();
        }
        if ($deferred) {
            PendingJobs::follow($this->container, $this->prepare($deferred, $queue), array_column($deferred, 'job'));
        }
    }

    protected function shouldDispatchAfterCommit(mixed $job): bool
    {
        return parent::shouldDispatchAfterCommit($job) && TransactionObserver::openDatabases($this->container);
    }

    /**
     * Whether the only open transaction is that in which `Bus::batch` counts its jobs. They always wait for that one:
     * on SQLite, a worker that finished a job meanwhile would get "database is locked".
     */
    private function isInTransactionOfBatch(): bool
    {
        $level = fn (Connection $database): int => $database->transactionLevel();
        return array_sum(array_map($level, TransactionObserver::openDatabases($this->container))) === 1
            && CallStack::find(DatabaseBatchRepository::class);
    }

    /**
     * Stores the members as prepared jobs, and has Laravel raise its events for them.
     *
     * @param non-empty-list<array{job: mixed, delay: mixed, body: string}> $members
     */
    private function prepare(array $members, mixed $queue): Batch
    {
        $delays = array_map(fn (array $member): int => $this->secondsUntil($member['delay'] ?? 0), $members);
        $batch = $this->jobs->prepare($this->getQueue($queue), array_column($members, 'body'), $delays);
        try {
            foreach ($members as $index => ['job' => $job, 'delay' => $delay, 'body' => $body]) {
                $this->enqueueUsing($job, $body, $queue, $delay, fn (): string => $batch->id($index));
            }
        } catch (Throwable $error) {
            $batch->cancel();
            throw $error;
        }
        return $batch;
    }

    private function add(string $payload, mixed $queue, int $delay): string
    {
        $finished = $this->isWorker ? WorkerState::finishedStep()?->deliveryFrom($this->jobs) : null;
        return $this->jobs->add($this->getQueue($queue), $payload, $delay, $finished);
    }
}
