<?php

declare(strict_types=1);

namespace Disque;

/**
 * Lets running jobs dispatch others while the cluster is full. Otherwise workers would wait for the space that only
 * they can free.
 *
 * Full nodes still take the replicas of a successor (ACKJOB … THEN), because it replaces another job. A running job
 * must not end yet, so an empty placeholder is replaced instead, and this class keeps the balance: a process adds at
 * most one successor for each job that it has fetched. It is static, because Messenger has a transport per queue.
 *
 * @internal
 */
final class Headroom
{
    private const MOST_CREDITS = 100;
    /** How long the cluster counts as full. Finding that out again takes a replication timeout. */
    private const FULL_SECONDS = 60;

    private static int $credits = 0;
    private static ?Deadline $fullUntil = null;

    public static function noteDelivery(): void
    {
        self::$credits = min(self::MOST_CREDITS, self::$credits + 1);
    }

    public static function noteRefusal(Refused $refusal): void
    {
        if ($refusal->startsWith('NOREPL Timeout') && str_contains($refusal->getMessage(), 'maxmemory')) {
            self::$fullUntil = new Deadline(self::FULL_SECONDS);
        }
    }

    /** Returns whether to add the next job as a successor, and counts it if so. */
    public static function claim(): bool
    {
        $isGranted = self::$credits > 0 && self::$fullUntil?->hasPassed() === false;
        self::$credits -= (int) $isGranted;
        return $isGranted;
    }

    /** Adds a job that waits for no replica, is never delivered, and expires before its status check. */
    public static function addPlaceholder(Socket $socket, string $queue, Deadline $deadline): string
    {
        $options = ['ASYNC', 'PREPARED', '1h', 'TTL', '1m', 'RETRY', '1m'];
        return $socket->call(['ADDJOB', $queue, '', 0, ...$options], $deadline);
    }
}
