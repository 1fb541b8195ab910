<?php
// A worker on Predis or phpredis, with the extension pcntl. Replace perform() with your own code.
declare(strict_types=1);

require __DIR__ . '/connection.php';

/** Runs one job. It must be safe to repeat, and end within the lease. An exception retries it. */
function perform(string $id, string $body): void
{
    $mail = json_decode($body, true, flags: JSON_THROW_ON_ERROR);
    echo "sending $id to {$mail['to']}\n";
    usleep((int) (($mail['seconds'] ?? 0) * 1e6));
    if (str_ends_with($mail['to'], '@down.example')) {
        throw new RuntimeException('the mail server is down');
    }
}

/** Returns the command that reports the job. */
function run(string $id, string $body, int $token): array
{
    // Our packages write these two bodies, which perform() would misread.
    if (str_starts_with($body, '{"$after":')) {
        return ['NACK', $id, 'TOKEN', $token, 'DEAD', 'REASON', 'only a package can run this body'];
    }
    try {
        if ($body !== '{"$barrier":true}') {
            perform($id, $body);
        }
        return ['ACKJOB', $id, 'TOKEN', $token];
    } catch (Throwable $error) {
        return ['NACK', $id, 'TOKEN', $token, 'REASON', (string) $error];
    }
}

// The signals stay blocked and are polled, because a signal handler would interrupt a job's sleep().
pcntl_sigprocmask(SIG_BLOCK, [SIGTERM, SIGINT]);
$isStopping = function (): bool {
    static $hasSignal = false;
    return $hasSignal = $hasSignal || pcntl_sigtimedwait([SIGTERM, SIGINT], $info, 0, 1) > 0;
};

$disque = new Connection($isStopping);
while (!$isStopping()) {
    try {
        $jobs = $disque->call('GETJOB', 'TIMEOUT', 1000, 'LEASE', getenv('DISQUE_LEASE') ?: 60, 'WITHTOKEN', 'FROM', 'emails');
    } catch (Unavailable) {
        continue;
    }
    if (!$jobs) {
        continue;
    }
    [[, $id, $body, , $token]] = $jobs;
    try {
        $disque->call(...run($id, $body, $token));
    } catch (Unavailable | Refused $error) {
        error_log("cannot report $id: {$error->getMessage()}");
    }
}
