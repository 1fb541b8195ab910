<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Disque\CallStack;
use Illuminate\Queue\Worker;
use Illuminate\Queue\WorkerOptions;

/**
 * Reads from the call stack what Laravel's worker is doing.
 *
 * @internal
 */
final class WorkerState
{
    public static function isStopping(): bool
    {
        return (bool) CallStack::find(Worker::class)?->shouldQuit;
    }

    /** SIGTERM interrupts a worker's sleep. But if it arrives while `pop` waits, the worker would sleep in full. */
    public static function skipSleepIfStopping(): void
    {
        $options = self::isStopping() ? CallStack::find(WorkerOptions::class) : null;
        if ($options) {
            $options->sleep = 0;
        }
    }
}
