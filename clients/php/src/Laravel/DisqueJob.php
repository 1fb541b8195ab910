<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Disque\Delivery;
use Disque\Jobs;
use Disque\Refused;
use Disque\Unavailable;
use Illuminate\Container\Container;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Queue\Job as JobContract;
use Illuminate\Queue\Jobs\Job;
use Throwable;

/** A job that a Laravel worker has fetched from disque. */
final class DisqueJob extends Job implements JobContract
{
    /** Seconds by which a lease outlasts the job's timeout, so that the worker can still report the timeout. */
    private const LEASE_MARGIN = 10;

    private ?Throwable $exception = null;

    /** @internal */
    public function __construct(
        Container $container,
        private readonly Jobs $jobs,
        private readonly Delivery $delivery,
        ?string $connectionName,
    ) {
        $this->container = $container;
        $this->connectionName = $connectionName;
        $this->queue = $jobs->queueOf($delivery);
    }

    public function getJobId(): string
    {
        return $this->delivery->id;
    }

    public function getRawBody(): string
    {
        return $this->delivery->body;
    }

    public function attempts(): int
    {
        return $this->delivery->attempt;
    }

    public function fire(): void
    {
        // Only the pending alarm shows both the job's timeout and the worker's --timeout. Reading it cancels it.
        $alarm = function_exists('pcntl_alarm') ? pcntl_alarm(0) : 0;
        try {
            $this->extendLease($alarm ?: (int) $this->timeout());
        } finally {
            if ($alarm > 0) {
                pcntl_alarm($alarm);
            }
        }
        parent::fire();
    }

    public function delete(): void
    {
        parent::delete();
        $this->jobs->acknowledge($this->delivery);
    }

    public function release(mixed $delay = 0): void
    {
        parent::release($delay);
        if ($this->delivery->isReleased) {
            return;
        }
        $this->jobs->release($this->delivery, $this->delivery->body, $this->secondsUntil($delay), $this->exception);
    }

    /**
     * Returns the delivery if it came from this connection, and has not been ended.
     *
     * @internal
     */
    public function deliveryFrom(Jobs $jobs): ?Delivery
    {
        return $jobs === $this->jobs && !$this->isDeletedOrReleased() ? $this->delivery : null;
    }

    /**
     * Keeps the exception as the reason for `release`, which the dashboard shows.
     *
     * @internal
     */
    public function noteException(Throwable $exception): void
    {
        $this->exception = $exception;
    }

    private function extendLease(int $timeout): void
    {
        try {
            if ($timeout > 0 && $timeout + self::LEASE_MARGIN > $this->jobs->lease) {
                $this->jobs->extendLease($this->delivery, $timeout + self::LEASE_MARGIN);
            }
        } catch (Refused | Unavailable $error) {
            // Throwing would fail a job that has not run. With its shorter lease, it runs twice at worst.
            $this->container->make(ExceptionHandler::class)->report($error);
        }
    }
}
