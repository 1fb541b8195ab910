<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Disque\CallStack;
use Illuminate\Bus\UniqueLock;
use Illuminate\Contracts\Cache\Repository;
use Illuminate\Contracts\Container\Container;
use Illuminate\Contracts\Queue\ShouldBeUnique;
use Illuminate\Queue\FailoverQueue;

/**
 * Frees the lock of a `ShouldBeUnique` job that will not run. Otherwise later dispatches would silently add nothing.
 *
 * @internal
 */
final class UniqueJobs
{
    /** The failover driver passes the job on to its next connection. */
    public static function unlockRefused(Container $container, mixed $job): void
    {
        if (!CallStack::find(FailoverQueue::class)) {
            self::unlock($container, $job);
        }
    }

    public static function unlock(Container $container, mixed $job): void
    {
        // In newer versions of Laravel, a job knows whether its dispatch has taken the lock.
        if (!$job instanceof ShouldBeUnique || (property_exists($job, 'uniqueLockOwner') && !$job->uniqueLockOwner)) {
            return;
        }
        $cache = $container->make(Repository::class);
        if (method_exists(UniqueLock::class, 'release')) {
            (new UniqueLock($cache))->release($job);
            return;
        }
        // Laravel 8 has no public method for this.
        $id = method_exists($job, 'uniqueId') ? $job->uniqueId() : $job->uniqueId ?? '';
        $cache = method_exists($job, 'uniqueVia') ? $job->uniqueVia() : $cache;
        $cache->lock('laravel_unique_job:' . $job::class . $id)->forceRelease();
    }
}
