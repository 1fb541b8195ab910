<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Disque\CallStack;
use Illuminate\Contracts\Events\Dispatcher;
use Illuminate\Contracts\Queue\Job;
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

    /**
     * Returns the job that has run, if the current dispatch is the next step of its chain. A member of a batch does not
     * count, because Laravel has yet to record its success.
     *
     * Laravel raises no event between a job's end and that dispatch, so this looks for the method that makes it.
     */
    public static function finishedStep(): ?DisqueJob
    {
        $isFinished = false;
        foreach (debug_backtrace() as $frame) {
            $caller = $frame['object'] ?? null;
            if ($frame['function'] === 'ensureNextJobInChainIsDispatched') {
                $isFinished = !isset($frame['args'][0]->batchId);
            } elseif ($caller instanceof Job || $caller instanceof Dispatcher) {
                // What a listener or a synchronous job dispatches meanwhile is not the next step.
                return $isFinished && $caller instanceof DisqueJob ? $caller : null;
            }
        }
        return null;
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
