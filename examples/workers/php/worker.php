<?php
// A worker on Predis or phpredis, with the extensions pcntl and posix. Replace perform() with your own code.
declare(strict_types=1);

require __DIR__ . '/connection.php';

define('LEASE', (int) (getenv('DISQUE_LEASE') ?: 60));

/** Runs one job. It must be safe to repeat. An exception retries it. */
function perform(string $id, string $body): void
{
    $mail = json_decode($body, true, flags: JSON_THROW_ON_ERROR);
    echo "sending $id to {$mail['to']}\n";
    usleep((int) (($mail['seconds'] ?? 0) * 1e6));
    if (str_ends_with($mail['to'], '@down.example')) {
        throw new RuntimeException('the mail server is down');
    }
}

/** Forks a process that renews a job's lease for as long as this process lives, and returns its PID. */
function startHeartbeat(string $id, int $token): int
{
    $worker = posix_getpid();
    if (($pid = pcntl_fork()) !== 0) {
        return $pid > 0 ? $pid : throw new RuntimeException('cannot fork the heartbeat');
    }
    try {
        $disque = new Connection();
        for (usleep(LEASE * 333_333); posix_getppid() === $worker; usleep(LEASE * 333_333)) {
            try {
                $disque->call('WORKING', $id, 'FOR', LEASE, 'TOKEN', $token);
            } catch (Unavailable | Refused $error) {
                error_log("cannot renew $id: {$error->getMessage()}");
            }
        }
    } finally {
        // An ordinary exit would close the connections that it shares with the worker.
        posix_kill(posix_getpid(), SIGKILL);
    }
}

/** Returns the command that reports the job. */
function run(string $id, string $body, int $token): array
{
    // Our packages write these two bodies, which perform() would misread.
    if (str_starts_with($body, '{"$after":')) {
        return ['NACK', $id, 'TOKEN', $token, 'DEAD', 'REASON', 'only a package can run this body'];
    }
    if ($body === '{"$barrier":true}') {
        return ['ACKJOB', $id, 'TOKEN', $token];
    }
    $heartbeat = startHeartbeat($id, $token);
    try {
        perform($id, $body);
        // A success counts even if the lease has ended meanwhile.
        return ['ACKJOB', $id, 'TOKEN', $token];
    } catch (Throwable $error) {
        return ['NACK', $id, 'TOKEN', $token, 'REASON', (string) $error];
    } finally {
        posix_kill($heartbeat, SIGKILL);
        pcntl_waitpid($heartbeat, $status);
    }
}

/** States the options of the queue's jobs. Repeating that tells the server that this version still runs. */
function declareQueue(Connection $disque): void
{
    try {
        $disque->call('DECLARE', 'emails', 'MAXDELIVERIES', 20);
    } catch (Unavailable | Refused $error) {
        error_log("cannot declare: {$error->getMessage()}");
    }
}

// The signals stay blocked and are polled, because a signal handler would interrupt a job's sleep().
pcntl_sigprocmask(SIG_BLOCK, [SIGTERM, SIGINT]);
$isStopping = function (): bool {
    static $hasSignal = false;
    return $hasSignal = $hasSignal || pcntl_sigtimedwait([SIGTERM, SIGINT], $info, 0, 1) > 0;
};

$disque = new Connection($isStopping);
$declareAt = hrtime(true);
while (!$isStopping()) {
    if (hrtime(true) >= $declareAt) {
        declareQueue($disque);
        $declareAt = hrtime(true) + 5e9;
        continue;
    }
    try {
        $jobs = $disque->call('GETJOB', 'TIMEOUT', 1000, 'LEASE', LEASE, 'WITHTOKEN', 'FROM', 'emails');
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
