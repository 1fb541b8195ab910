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
    $client = null;
    return function (array $command) use (&$client, $sentinels, $options) {
        $client ??= new Predis\Client($sentinels, [
            'replication' => 'sentinel',
            'service' => 'disque',
            'parameters' => $options + ['read_write_timeout' => 4],
        ]);
        $client->getConnection()->setRetryLimit(0); // Connection repeats commands.
        try {
            $reply = $client->executeRaw($command, $isError);
        } catch (Predis\ClientException $error) {
            $client = null; // Predis 1 forgets each sentinel that fails, and this client has none left.
            throw $error;
        }
        return $isError ? throw new Refused($reply) : $reply;
    };
}
