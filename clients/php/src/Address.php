<?php

declare(strict_types=1);

namespace Disque;

use InvalidArgumentException;
use SensitiveParameter;
use SensitiveParameterValue;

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
    /** A host name, or an IP address without brackets. */
    public readonly string $host;
    private readonly int $port;
    /** The wrapper keeps them out of dumps, and out of traces that have a node among their arguments. */
    private readonly SensitiveParameterValue $credentials;

    /** @param list<string> $credentials the arguments of AUTH, or none */
    public function __construct(
        #[SensitiveParameter] string $text,
        public readonly bool $usesTls,
        #[SensitiveParameter] array $credentials,
    ) {
        $isWellFormed = preg_match('/^([\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?$/i', trim($text), $parts);
        $port = (int) ($parts[2] ?? self::DEFAULT_PORT);
        if (!$isWellFormed || $port < 1 || $port > 65535) {
            throw new InvalidArgumentException('Invalid disque URL: a node needs a host, and a port from 1 to 65535');
        }
        $this->name = "$parts[1]:$port";
        $this->host = trim($parts[1], '[]');
        $this->port = $port;
        $this->credentials = new SensitiveParameterValue($credentials);
    }

    /** @return list<string> the arguments of AUTH, or none */
    public function credentials(): array
    {
        return $this->credentials->getValue();
    }

    /** @return list<string> the host's IP addresses with the port. Those of IPv6 need the extension `sockets`. */
    public function endpoints(): array
    {
        if (!function_exists('socket_addrinfo_lookup')) {
            return array_map(fn (string $ip): string => "$ip:$this->port", gethostbynamel($this->host) ?: []);
        }
        $endpoints = [];
        foreach (socket_addrinfo_lookup($this->host, null, ['ai_socktype' => SOCK_STREAM]) ?: [] as $found) {
            $ip = socket_addrinfo_explain($found)['ai_addr'];
            $endpoints[] = ($ip['sin_addr'] ?? "[{$ip['sin6_addr']}]") . ":$this->port";
        }
        return array_values(array_unique($endpoints));
    }
}
