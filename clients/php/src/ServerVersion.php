<?php

declare(strict_types=1);

namespace Disque;

/**
 * Warns of a server that is too old for this package.
 *
 * @internal
 */
final class ServerVersion
{
    /** Part of each handshake. Its reply has the server's version. */
    public const COMMAND = ['HELLO', 2];
    private const OLDEST = '0.12.0';
    private const WARNING = 'the server at %s runs version %s, but this package needs %s or later; upgrade the server';

    private static bool $hasWarned = false;

    /** Receives the reply to `COMMAND`. A worker, or a web request, warns only once. */
    public static function check(Socket $socket, Deadline $deadline): void
    {
        $version = self::outdated($socket, $deadline);
        if ($version !== null && !self::$hasWarned) {
            self::$hasWarned = true;
            error_log('disque: ' . sprintf(self::WARNING, $socket->peer, $version, self::OLDEST));
        }
    }

    private static function outdated(Socket $socket, Deadline $deadline): ?string
    {
        try {
            $version = Fields::of($socket->receive($deadline))['version'] ?? self::OLDEST;
            return version_compare($version, self::OLDEST, '<') ? $version : null;
        } catch (Refused $refusal) {
            // The HELLO of Disque 1.0-rc1 takes no arguments.
            return $refusal->startsWith('ERR wrong number of arguments') ? '1.0-rc1' : null;
        }
    }
}
