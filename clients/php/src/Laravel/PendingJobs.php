<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Closure;
use Disque\Batch;
use Disque\Refused;
use Disque\Unavailable;
use Illuminate\Contracts\Container\Container;
use Illuminate\Contracts\Debug\ExceptionHandler;

/**
 * The prepared jobs of one dispatch. They are committed after all database transactions that were open at the dispatch,
 * and cancelled if one of those rolls back.
 *
 * An error is reported instead of thrown, because the caller would take it for a failure of the transaction.
 *
 * @internal
 */
final class PendingJobs
{
    /** Commits the jobs. It is set while the callbacks of their last transaction run. */
    private ?Closure $commitInTurn = null;

    /**
     * @param list<mixed> $jobs
     * @param int $awaited the number of open transactions, or 0 once the jobs' fate is decided
     */
    private function __construct(
        private readonly Container $container,
        private readonly Batch $batch,
        private readonly array $jobs,
        private int $awaited,
    ) {
    }

    /** @param list<mixed> $jobs the objects that were dispatched */
    public static function follow(Container $container, Batch $batch, array $jobs): void
    {
        $databases = TransactionObserver::openDatabases($container);
        $pending = new self($container, $batch, $jobs, count($databases));
        foreach ($databases as $database) {
            TransactionObserver::of($database)->add($pending);
        }
        $container->make('db.transactions')->addCallback($pending->takeTurn(...));
    }

    /** The dispatch's callback among those of its transaction. */
    public function takeTurn(): void
    {
        $this->commitInTurn?->__invoke();
    }

    /**
     * Commits each dispatch at its place among the callbacks, because a job may rely on the earlier ones. After a
     * callback that throws, or an outage, the rest are committed together at the end.
     *
     * @param list<self> $all the dispatches of a transaction that has committed
     */
    public static function committed(array $all, Closure $runCallbacks): mixed
    {
        $left = array_filter($all, fn (self $each): bool => $each->awaited > 0 && --$each->awaited === 0);
        $isHealthy = true;
        foreach ($left as $index => $each) {
            $each->commitInTurn = function () use (&$left, &$isHealthy, $index): void {
                if ($isHealthy && isset($left[$index])) {
                    $isHealthy = self::commit([$left[$index]]);
                    unset($left[$index]);
                }
            };
        }
        try {
            return $runCallbacks();
        } finally {
            [$skipped, $left] = [array_values($left), []];
            self::commit($skipped);
        }
    }

    /** @param list<self> $all the dispatches of a transaction, or of a part of one, that has rolled back */
    public static function rolledBack(array $all): void
    {
        $open = self::decide($all);
        foreach (self::merged($open) as $batch) {
            $batch->cancel();
        }
        foreach ($open as $each) {
            array_map(fn (mixed $job) => UniqueJobs::unlock($each->container, $job), $each->jobs);
        }
    }

    /** @param list<self> $all the dispatches of a transaction whose connection was lost, possibly in its commit */
    public static function inDoubt(array $all): void
    {
        foreach (self::decide($all) as $each) {
            $message = 'The connection to the database was lost, so its transaction may not have committed. ';
            $each->report(new Unavailable($message . $each->batch->adviceIfUnresolved()));
            array_map(fn (mixed $job) => UniqueJobs::unlock($each->container, $job), $each->jobs);
        }
    }

    /**
     * Returns whether it has succeeded.
     *
     * @param list<self> $all
     */
    private static function commit(array $all): bool
    {
        $hasSucceeded = true;
        foreach (self::merged($all) as $batch) {
            try {
                $batch->commit();
            } catch (Refused | Unavailable $error) {
                $message = "The transaction has committed, but its jobs may not be queued: {$error->getMessage()}";
                $all[0]->report(new Unavailable($message, previous: $error));
                $hasSucceeded = false;
            }
        }
        return $hasSucceeded;
    }

    /**
     * Ends the wait of the dispatches that still wait, and returns those.
     *
     * @param list<self> $all
     * @return array<self>
     */
    private static function decide(array $all): array
    {
        $open = array_filter($all, fn (self $each): bool => $each->awaited > 0);
        foreach ($open as $each) {
            $each->awaited = 0;
        }
        return $open;
    }

    /**
     * @param array<self> $all
     * @return array<Batch>
     */
    private static function merged(array $all): array
    {
        return Batch::merge(array_map(fn (self $each): Batch => $each->batch, $all));
    }

    private function report(Unavailable $error): void
    {
        $this->container->make(ExceptionHandler::class)->report($error);
    }
}
