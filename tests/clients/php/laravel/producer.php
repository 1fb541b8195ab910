<?php

declare(strict_types=1);

use App\Job;
use Illuminate\Contracts\Console\Kernel;
use Illuminate\Support\Facades;

$app = require __DIR__ . '/bootstrap/app.php';
$app->make(Kernel::class)->bootstrap();
foreach ([Job::class, Facades\Bus::class, Facades\DB::class, Facades\Queue::class] as $class) {
    class_alias($class, class_basename($class));
}
require __DIR__ . '/../evaluate.php';
