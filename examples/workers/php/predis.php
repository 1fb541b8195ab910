<?php
// The Sentinel options of Predis.
declare(strict_types=1);

require 'Predis/Autoloader.php'; // With Composer, use its autoloader instead.
Predis\Autoloader::register();

/** Returns a function that sends one command. */
function connect(array $nodes, string $user, string|false $password, string|false $authority): Closure
{
    $options = ['timeout' => 1]
        + ($password ? ['username' => $user, 'password' => $password] : [])
        + ($authority ? ['scheme' => 'tls', 'ssl' => ['cafile' => $authority]] : []);
    // Predis 1 drops the credentials of sentinels that are given as arrays, so this creates their connections.
    $factory = new Predis\Connection\Factory();
    $sentinels = array_map(fn ($node) => $factory->create($node + $options + ['read_write_timeout' => 1]), $nodes);
    $client = new Predis\Client($sentinels, [
        'replication' => 'sentinel',
        'service' => 'disque',
        'parameters' => $options + ['read_write_timeout' => 4],
    ]);
    $client->getConnection()->setRetryLimit(0); // Connection retries.
    return function (array $command) use ($client) {
        $reply = $client->executeRaw($command, $isError);
        return $isError ? throw new Refused($reply) : $reply;
    };
}
