<?php
// phpredis has no automatic Sentinel mode, so this asks the nodes for the master whenever it has no connection.
declare(strict_types=1);

/** Returns a function that sends one command. */
function connect(array $nodes, string $user, string|false $password, string|false $authority): Closure
{
    $open = function (string $host, int $port, float $timeout) use ($user, $password, $authority): Redis {
        $redis = new Redis();
        $context = $authority ? ['stream' => ['cafile' => $authority]] : [];
        $redis->connect($authority ? "tls://$host" : $host, $port, 1.0, null, 0, $timeout, $context);
        $redis->setOption(Redis::OPT_REPLY_LITERAL, true); // Otherwise ADDJOB returns true instead of the ID.
        $redis->setOption(Redis::OPT_MAX_RETRIES, 0); // Otherwise it reconnects to the same node.
        if ($password) {
            send($redis, ['AUTH', $user, $password]);
        }
        return $redis;
    };
    $master = null;
    return function (array $command) use (&$master, $nodes, $open) {
        try {
            return send($master ??= openMaster($nodes, $open), $command);
        } catch (RedisException $error) {
            $master?->close(); // After a timeout, the server could still deliver a job to this socket.
            $master = null;
            throw $error;
        }
    };
}

function openMaster(array $nodes, Closure $open): Redis
{
    foreach ($nodes as $node) {
        try {
            [$host, $port] = send($open($node['host'], $node['port'], 1), ['SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'disque']);
            return $open($host, (int) $port, 4);
        } catch (RedisException | Refused $error) {
            continue;
        }
    }
    throw $error;
}

function send(Redis $redis, array $command): mixed
{
    $redis->clearLastError();
    try {
        $reply = $redis->rawCommand(...$command);
    } catch (RedisException $error) {
        // Most error replies throw the same class as a lost connection. Only they start with a code.
        throw preg_match('/^[A-Z]{3,} /', $error->getMessage()) ? new Refused($error->getMessage()) : $error;
    }
    return $redis->getLastError() === null ? $reply : throw new Refused($redis->getLastError());
}
