<?php

declare(strict_types=1);

use Illuminate\Contracts;
use Illuminate\Foundation;

require 'Illuminate/autoload.php';
require __DIR__ . '/../vendor/autoload.php';

$app = new Foundation\Application(dirname(__DIR__));
// Debian's package lacks the default configuration that newer versions merge in.
if (method_exists($app, 'dontMergeFrameworkConfiguration')) {
    $app->dontMergeFrameworkConfiguration();
}
$app->singleton(Contracts\Console\Kernel::class, Foundation\Console\Kernel::class);
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
return $app;
