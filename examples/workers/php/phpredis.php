<?php
// phpredis has no automatic Sentinel mode, so this uses the first node. Connection moves on to the next.
declare(strict_types=1);

/** Returns a function that sends one command. */
function connect(array $nodes, string $user, string|false $password, string|false $authority): Closure
{
    ['host' => $host, 'port' => $port] = $nodes[0];
    $redis = new Redis();
    $context = $authority ? ['stream' => ['cafile' => $authority]] : [];
    $redis->connect($authority ? "tls://$host" : $host, $port, 1.0, null, 0, 4.0, $context);
    $redis->setOption(Redis::OPT_REPLY_LITERAL, true); // Otherwise ADDJOB returns true instead of the ID.
    $redis->setOption(Redis::OPT_MAX_RETRIES, 0);
    if ($password && !$redis->auth([$user, $password])) {
        throw new Refused($redis->getLastError());
    }
    return function (array $command) use ($redis) {
        $redis->clearLastError();
        try {
            $reply = $redis->rawCommand(...$command);
        } catch (RedisException $error) {
            // Most error replies throw the same class as a lost connection. Only they start with a code.
            if (preg_match('/^[A-Z]{3,} /', $error->getMessage())) {
                throw new Refused($error->getMessage());
            }
            $redis->close(); // After a timeout, the server could still deliver a job to this socket.
            throw $error;
        }
        return $redis->getLastError() === null ? $reply : throw new Refused($redis->getLastError());
    };
}
