<?php
// A complete disque worker on phpredis, with the extensions pcntl and posix. Replace perform() with your own code.
// README.md describes the settings.
declare(strict_types=1);

define('QUEUE', $argv[1] ?? 'emails');
define('NODES', explode(',', getenv('DISQUE_NODES') ?: '127.0.0.1:7711'));
define('LEASE_SECONDS', (int) (getenv('DISQUE_LEASE') ?: 30));
const RECONNECT_MICROSECONDS = 200_000;
const STOP_SIGNALS = [SIGTERM, SIGINT];

/** Throw this when no retry can help. The job is dead-lettered. */
class GiveUp extends Exception {}

/** Runs one job. Any exception but GiveUp retries it. It must be safe to repeat. */
function perform(string $body): void
{
    $mail = json_decode($body, true, flags: JSON_THROW_ON_ERROR);
    $to = $mail['to'] ?? throw new GiveUp('no recipient');
    echo "sending to $to\n";
    sleep($mail['seconds'] ?? 0);
    if (str_ends_with($to, '@down.example')) {
        throw new RuntimeException('the mail server is down');
    }
    echo "sent to $to\n";
}

/** The command may or may not have run, and another node may accept it. */
class Unavailable extends Exception {}

/** The server has refused the command, and would do so again. */
class Refused extends Exception {}

/** One connection, which moves to the next node when its node fails. */
class Cluster
{
    private const TEMPORARY = '/^(LEAVING|LOADING|STALE .*did not answer)/';
    private ?Redis $redis = null;

    public function __construct(public int $node = 0) {}

    /** Sends a command once. */
    public function call(string|int ...$command): mixed
    {
        try {
            $this->redis ?? $this->connect();
            $this->redis->clearLastError();
            $reply = $this->redis->rawCommand(...$command);
            $problem = $this->redis->getLastError();
            if ($problem === null) {
                return $reply;
            }
        } catch (RedisException $error) {
            $problem = $error->getMessage();
        }
        // phpredis throws the same class for most error replies as for a lost connection.
        // Only a reply starts with a code in capitals.
        if (preg_match('/^[A-Z]{3,} /', $problem) && !preg_match(self::TEMPORARY, $problem)) {
            throw new Refused($problem);
        }
        error_log('leaving ' . NODES[$this->node] . ": $problem");
        $this->redis = null;
        $this->node = ($this->node + 1) % count(NODES);
        usleep(RECONNECT_MICROSECONDS);
        throw new Unavailable($problem);
    }

    /**
     * Sends a command about a job, and repeats it through an outage for as long as a lease lasts.
     * Returns false if it was not accepted. The job has then ended, or will be delivered again.
     */
    public function report(string|int ...$command): bool
    {
        $deadline = hrtime(true) + LEASE_SECONDS * 1e9;
        do {
            try {
                $this->call(...$command);
                return true;
            } catch (Unavailable | Refused $error) {
                // Handled by the loop's condition.
            }
        } while ($error instanceof Unavailable && hrtime(true) < $deadline);
        error_log("$command[0] $command[1] failed: {$error->getMessage()}");
        return false;
    }

    private function connect(): void
    {
        ['host' => $host, 'port' => $port] = parse_url('tcp://' . NODES[$this->node]);
        $this->redis = new Redis();
        // The read timeout must be longer than that of GETJOB.
        $this->redis->connect($host, $port, 5.0, null, 0, 5.0);
        $this->redis->setOption(Redis::OPT_MAX_RETRIES, 0);
        if ($password = getenv('DISQUE_PASSWORD')) {
            $this->redis->auth([getenv('DISQUE_USER') ?: 'default', $password]);
        }
        $this->redis->client('setname', gethostname() . ':' . getmypid());
    }
}

/** Forks a process that renews the job's lease, because PHP has no threads. Returns its ID. */
function startRenewal(int $node, string $id, int $token): int
{
    $parent = getmypid();
    $child = pcntl_fork();
    if ($child === -1) {
        throw new RuntimeException('cannot fork');
    }
    if ($child > 0) {
        return $child;
    }
    $cluster = new Cluster($node);
    do {
        usleep(intdiv(LEASE_SECONDS * 1_000_000, 3));
    } while (posix_getppid() === $parent && $cluster->report('WORKING', $id, 'FOR', LEASE_SECONDS, 'TOKEN', $token));
    // A normal exit would run destructors, and close the connections that the parent is using.
    posix_kill(getmypid(), SIGKILL);
}

/** Runs a job and reports how it ended. The token keeps a late report from affecting a later delivery. */
function work(Cluster $cluster, string $id, string $body, int $token): void
{
    $renewal = startRenewal($cluster->node, $id, $token);
    try {
        perform($body);
        $report = ['ACKJOB', $id, 'TOKEN', $token];
    } catch (Throwable $error) {
        error_log("job $id failed: {$error->getMessage()}");
        $reason = $error::class . ": {$error->getMessage()}\n{$error->getTraceAsString()}";
        $report = ['NACK', $id, 'TOKEN', $token, 'REASON', $reason, ...($error instanceof GiveUp ? ['DEAD'] : [])];
    }
    posix_kill($renewal, SIGKILL);
    pcntl_waitpid($renewal, $status);
    $cluster->report(...$report);
}

// The signals stay blocked and are checked between jobs, because a signal handler would interrupt a job's sleep().
pcntl_sigprocmask(SIG_BLOCK, STOP_SIGNALS);

$cluster = new Cluster();
while (pcntl_sigtimedwait(STOP_SIGNALS, $info, 0, 1) <= 0) {
    try {
        // The timeout lets an idle worker notice a signal.
        $jobs = $cluster->call('GETJOB', 'TIMEOUT', 1000, 'LEASE', LEASE_SECONDS, 'WITHTOKEN', 'FROM', QUEUE);
    } catch (Unavailable) {
        continue;
    }
    foreach ($jobs ?: [] as [, $id, $body, , $token]) {
        work($cluster, $id, $body, $token);
    }
}
