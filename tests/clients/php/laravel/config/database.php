<?php

declare(strict_types=1);

return [
    'default' => 'sqlite',
    'migrations' => 'migrations',
    'connections' => ['sqlite' => ['driver' => 'sqlite', 'database' => env('APP_STATE') . '/database.sqlite']],
    'redis' => ['client' => 'phpredis', 'default' => ['host' => '127.0.0.1', 'port' => env('REDIS_PORT')]],
];
