<?php

declare(strict_types=1);

namespace Disque;

/**
 * One ADDJOB, with a random key that makes it safe to resend after a lost reply.
 *
 * The framework's own job ID cannot be the key: `queue:retry` sends the same ID again, and would add nothing.
 * A prepared job needs none, because the job of a lost reply is never committed.
 *
 * @internal
 */
final class AddRequest
{
    /** In seconds. Longer than the second for which a node waits for a silent peer before it uses fewer replicas. */
    public const REPLICATION_TIMEOUT = 1.5;
    /** Seconds by which the reply may be late. This leaves a producer the time to try another node. */
    public const REPLY_TIMEOUT = 1.5;
    /** The fewest seconds for which the key stays reserved. It must outlast the last resend. */
    private const KEY_WINDOW = 60;

    private ?string $key = null;
    private bool $isReplyLost = false;
    /** The job is sent as the successor of a placeholder, which a full node still accepts. See Headroom. */
    private bool $usesHeadroom = false;
    /** ACKJOB … THEN was refused, so later attempts send a plain ADDJOB. */
    private bool $isSuccessorRefused = false;

    /**
     * @param list<string|int> $options
     * @param Delivery|null $finished a job to end in the same command, which even a full node accepts
     */
    public function __construct(
        private readonly string $queue,
        private readonly string $body,
        private readonly array $options,
        private readonly ?Delivery $finished = null,
        private readonly bool $isPrepared = false,
    ) {
    }

    /** Returns the job's ID. */
    public function send(Connection $connection): string
    {
        try {
            return $connection->repeat($this->attempt(...), $connection->dispatchTimeout());
        } catch (Refused | Unavailable $error) {
            $warning = '. A reply was lost, so the job may have been added.';
            $mayRun = $this->isReplyLost && !$this->isPrepared;
            throw $mayRun ? new Unavailable($error->getMessage() . $warning, previous: $error) : $error;
        }
    }

    /** Returns the seconds for which a node may wait for replicas, so that its refusal arrives before the deadline. */
    public static function replicationTimeout(Deadline $deadline): float
    {
        return max(0.1, min(self::REPLICATION_TIMEOUT, $deadline->secondsLeft() / 2));
    }

    private function attempt(Socket $socket, Deadline $deadline): string
    {
        // The server looks up a key with this prefix only if the command has WITHSTATE, which a resend needs.
        $lookup = $this->key === null ? [] : ['WITHSTATE'];
        $this->key ??= $this->isPrepared ? null : 'disque-resend:' . strtr(base64_encode(random_bytes(12)), '+/', '-_');
        $timeout = self::replicationTimeout($deadline);
        $command = ['ADDJOB', $this->queue, $this->body, (int) ($timeout * 1000), ...$this->options];
        $window = max(self::KEY_WINDOW, (int) (2 * $deadline->secondsLeft()));
        $command = $this->key ? [...$command, 'DEDUP', $this->key, 'WINDOW', $window, ...$lookup] : $command;
        $replyDeadline = $deadline->within($timeout + self::REPLY_TIMEOUT);
        $predecessor = [];
        try {
            $predecessor = $this->isSuccessorRefused ? [] : $this->predecessor($socket, $replyDeadline);
            $words = $predecessor ? ['ACKJOB', ...$predecessor, 'THEN', ...$command] : $command;
            $reply = $socket->call($words, $replyDeadline);
            if ($predecessor && $this->finished) {
                $this->finished->isAcknowledged = true;
            }
            return $lookup ? $reply[0] : $reply;
        } catch (Unavailable $error) {
            $this->isReplyLost = true;
            throw $error;
        } catch (Refused $refusal) {
            if ($predecessor && !$refusal->isTemporary()) {
                // The refusal may concern only the predecessor, as when that has outlived its lease.
                $this->isSuccessorRefused = true;
                return $this->attempt($socket, $deadline);
            }
            Headroom::noteRefusal($refusal);
            $this->isReplyLost = $this->isReplyLost || $refusal->startsWith('IOERR');
            if ($this->key && preg_match('/^NOREPL (Timeout|job removed)/', $refusal->getMessage())) {
                $this->withdraw($socket, $deadline->within(self::REPLY_TIMEOUT));
            }
            throw $refusal;
        }
    }

    /** @return list<string|int> the arguments of ACKJOB for the job that the new one replaces, or none */
    private function predecessor(Socket $socket, Deadline $deadline): array
    {
        if ($this->finished) {
            return [$this->finished->id, 'TOKEN', $this->finished->token];
        }
        $this->usesHeadroom = $this->usesHeadroom || Headroom::claim();
        return $this->usesHeadroom ? [Headroom::addPlaceholder($socket, $this->queue, $deadline)] : [];
    }

    /** Cancels the job after its replication has timed out, because a node keeps a job that has a key. */
    private function withdraw(Socket $socket, Deadline $deadline): void
    {
        try {
            $socket->call(['CANCEL', 'KEY', $this->queue, $this->key], $deadline);
        } catch (Refused | Unavailable) {
            // A node that is cut off cancels its own replica, but cannot confirm that for the others.
        }
        // The old key now names the cancelled job.
        $this->key = null;
    }
}
