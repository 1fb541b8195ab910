<?php

declare(strict_types=1);

namespace Disque;

use RuntimeException;

/** The server has answered with an error. The message is its text, which starts with the error code. */
final class Refused extends RuntimeException
{
    private const TEMPORARY = '/^(LEAVING|LOADING|IDONTKNOW|NOREPL|MISCONF|IOERR|ERR max number|STALE.*not answer)/';

    /** Whether another node, or this one later, may accept the same command. */
    public function isTemporary(): bool
    {
        return preg_match(self::TEMPORARY, $this->getMessage()) === 1;
    }

    /** Returns the seconds until a call that `Limits::take` has refused with LIMITED may succeed, or else null. */
    public function retryAfter(): ?float
    {
        return preg_match('/^LIMITED retry in (\d+) ms/', $this->getMessage(), $found) ? (int) $found[1] / 1000 : null;
    }

    public function startsWith(string $text): bool
    {
        return str_starts_with($this->getMessage(), $text);
    }
}
