<?php

declare(strict_types=1);

namespace Disque;

use InvalidArgumentException;
use SensitiveParameter;

/**
 * One node of a URL.
 *
 * @internal
 */
final class Address
{
    private const DEFAULT_PORT = 7711;

    /** The host and the port, as in `queue-1:7711`. */
    public readonly string $name;

    /** @param list<string> $credentials the arguments of AUTH, or none */
    public function __construct(
        #[SensitiveParameter] string $text,
        public readonly bool $usesTls,
        #[SensitiveParameter] public readonly array $credentials,
    ) {
        $isWellFormed = preg_match('/^([\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?$/i', trim($text), $parts);
        $port = (int) ($parts[2] ?? self::DEFAULT_PORT);
        if (!$isWellFormed || $port < 1 || $port > 65535) {
            throw new InvalidArgumentException('Invalid disque URL: a node needs a host, and a port from 1 to 65535');
        }
        $this->name = "$parts[1]:$port";
    }
}
