<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Illuminate\Queue\Events\JobExceptionOccurred;
use Illuminate\Queue\Events\Looping;
use Illuminate\Queue\QueueManager;
use Illuminate\Support\ServiceProvider;

/** Registers the queue driver `disque`. Laravel finds this class through composer.json. */
final class DisqueServiceProvider extends ServiceProvider
{
    public function register(): void
    {
        $this->callAfterResolving('queue', function (QueueManager $manager): void {
            $manager->addConnector('disque', fn (): DisqueConnector => new DisqueConnector());
        });
    }

    public function boot(): void
    {
        $this->app['events']->listen(Looping::class, function (Looping $event): void {
            if ($this->app['config']["queue.connections.$event->connectionName.driver"] === 'disque') {
                $queue = $this->app['queue']->connection($event->connectionName);
                // In an application's tests, the queue may be a fake.
                if ($queue instanceof DisqueQueue) {
                    $queue->beginRound(explode(',', (string) $event->queue));
                }
            }
        });
        $this->app['events']->listen(JobExceptionOccurred::class, function (JobExceptionOccurred $event): void {
            if ($event->job instanceof DisqueJob) {
                $event->job->noteException($event->exception);
            }
        });
    }
}
