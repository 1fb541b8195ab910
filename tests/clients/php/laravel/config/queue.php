<?php

declare(strict_types=1);

return [
    'default' => env('QUEUE_CONNECTION'),
    'connections' => [
        // The tests put the guide's connection here.
        'redis' => ['driver' => 'redis', 'queue' => 'default', 'retry_after' => (int) env('RETRY_AFTER', 90)],
    ],
    'batching' => ['database' => 'sqlite', 'table' => 'job_batches'],
    'failed' => ['driver' => 'database-uuids', 'database' => 'sqlite', 'table' => 'failed_jobs'],
];
