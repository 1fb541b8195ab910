<?php

declare(strict_types=1);

namespace Disque;

/**
 * A job that GETJOB has leased to this process.
 *
 * @internal
 */
final class Delivery
{
    /** The attribute in which a retry's copy counts the attempts that the server does not count for it. */
    public const EARLIER_ATTEMPTS = 'earlier-attempts';
    /** The attribute of a copy whose first NACK only records the failure of its original. */
    public const NEXT_ATTEMPT = 'next-attempt';

    public readonly string $queue;
    public readonly string $id;
    public readonly string $body;
    public readonly int $token;
    /** From 1, including the attempts of the jobs that this one is a copy of. */
    public readonly int $attempt;
    public bool $isAcknowledged = false;
    /** Whether a retry has replaced or returned the job. */
    public bool $isReleased = false;

    private readonly int $nacks;
    private readonly int $expiredLeases;
    /** Those by NACK … NOCOUNT, ENQUEUE or a takeover. */
    private readonly int $uncountedReturns;

    /** @param list<mixed> $reply one job of GETJOB WITHCOUNTERS WITHTOKEN WITHATTEMPT WITHATTRS */
    public function __construct(array $reply)
    {
        [$this->queue, $this->id, $this->body] = $reply;
        $fields = Fields::of(array_slice($reply, 3));
        $attributes = Fields::of($fields['attributes'] ?? null);
        $this->token = $fields['token'];
        // The sum is one too low if the copy's first NACK was lost.
        $sum = (int) ($attributes[self::EARLIER_ATTEMPTS] ?? 0) + $fields['attempt'];
        $this->attempt = max($sum, (int) ($attributes[self::NEXT_ATTEMPT] ?? 0));
        $this->nacks = max(0, $fields['nacks'] - (int) isset($attributes[self::NEXT_ATTEMPT]));
        $this->expiredLeases = max(0, $fields['attempt'] - 1 - $fields['nacks']);
        $this->uncountedReturns = max(0, $fields['additional-deliveries'] - $this->expiredLeases);
    }

    /** Whether a counted NACK would dead-letter the job. A limit of 0 means none. */
    public function isLast(int $maxDeliveries): bool
    {
        return $maxDeliveries > 0 && $this->nacks + $this->expiredLeases + 1 >= $maxDeliveries;
    }

    /** Returns how many retries have returned this job, because its queue accepted no copy. */
    public function returns(int $maxDeliveries): int
    {
        return $this->nacks + ($this->isLast($maxDeliveries) ? $this->uncountedReturns : 0);
    }
}
