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
    public function __construct(
        public readonly string $queue,
        public readonly string $id,
        public readonly string $body,
        public readonly int $token,
        public readonly int $attempt,
    ) {
    }
}
