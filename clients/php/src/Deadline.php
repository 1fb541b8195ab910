<?php

declare(strict_types=1);

namespace Disque;

/**
 * A point in time on the monotonic clock.
 *
 * @internal
 */
final class Deadline
{
    private readonly float $end;

    public function __construct(float $seconds)
    {
        $this->end = hrtime(true) / 1e9 + $seconds;
    }

    public function secondsLeft(): float
    {
        return max(0.0, $this->end - hrtime(true) / 1e9);
    }

    public function hasPassed(): bool
    {
        return $this->secondsLeft() === 0.0;
    }

    /** Returns the deadline of a step that may take `$seconds`, but must end by this deadline. */
    public function within(float $seconds): self
    {
        return new self(min($seconds, $this->secondsLeft()));
    }
}
