<?php

declare(strict_types=1);

namespace Disque;

use InvalidArgumentException;
use SensitiveParameter;

/** Draws on rate limits without a job. Names are those on the server, without `queue_prefix`. Times are seconds. */
final class Limits
{
    private readonly Connection $connection;

    /**
     * @param string $url that of a Laravel connection or a Symfony transport
     * @param array<string, mixed> $options such as `deadline` and `tls_ca`
     */
    public function __construct(#[SensitiveParameter] string $url, array $options = [])
    {
        $settings = new Settings($url, $options, ['retry_after', 'lease', 'block_for']);
        $this->connection = new Connection($settings, fn (): bool => false);
    }

    /**
     * Reserves a call, and returns how long to wait before it.
     *
     * @throws Refused with a `retryAfter()` if the wait is longer than `$within`. Nothing is reserved then.
     * @throws Unavailable
     */
    public function take(string $name, int $cost = 1, float $within = 0): float
    {
        if (!is_finite($within) || $within < 0) {
            throw new InvalidArgumentException("The longest wait must be a number of seconds, not $within");
        }
        $longest = sprintf('%.0Fms', $within * 1000);
        return $this->callOnce(['LIMIT', 'TAKE', $name, 'COST', $cost, 'WITHIN', $longest]) / 1000;
    }

    /** Adds `$amount` to the cost that a job or `take` has used, or refunds it if it is negative. */
    public function charge(string $name, int $amount): void
    {
        $this->callOnce(['LIMIT', 'CHARGE', $name, $amount]);
    }

    /** Returns a limit's values and use, or null for a name without a limit. */
    public function get(string $name): ?Limit
    {
        $reply = $this->connection->call(['LIMIT', 'GET', $name]);
        return $reply === null ? null : new Limit(Fields::of($reply));
    }

    /**
     * Tries other nodes only until the command may have reached one. A PING first finds a socket that works, because
     * a command on one that was closed while idle would have to count as lost.
     *
     * @param list<string|int> $command
     */
    private function callOnce(array $command): mixed
    {
        $isReplyLost = false;
        $attempt = function (Socket $socket, Deadline $deadline) use ($command, &$isReplyLost): mixed {
            $socket->pipeline([['PING']], $deadline->within(Connection::REPLY_TIMEOUT));
            try {
                return $socket->call($command, $deadline->within(Connection::REPLY_TIMEOUT));
            } catch (Unavailable $error) {
                $isReplyLost = true;
                throw $error;
            }
        };
        $isAbandoned = function () use (&$isReplyLost): bool {
            return $isReplyLost;
        };
        try {
            return $this->connection->repeat($attempt, isAbandoned: $isAbandoned);
        } catch (Unavailable $error) {
            $warning = '. A reply was lost, so the command may have taken effect.';
            throw $isReplyLost ? new Unavailable($error->getMessage() . $warning, previous: $error) : $error;
        }
    }
}
