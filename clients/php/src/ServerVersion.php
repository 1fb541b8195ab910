<?php

declare(strict_types=1);

namespace Disque;

/**
 * Reads the version of a server, and warns of one that is too old for this package.
 *
 * @internal
 */
final class ServerVersion
{
    /** Part of each handshake. Its reply has the server's version. */
    public const COMMAND = ['HELLO', 2];
    private const OLDEST = '0.14.0';
    private const RC1 = '1.0-rc1';
    private const WARNING = 'the server at %s runs version %s, but this package needs %s or later; upgrade the server';

    private static bool $hasWarned = false;

    /** Receives the reply to `COMMAND`. A worker, or a web request, warns only once. */
    public static function check(Socket $socket, Deadline $deadline): void
    {
        $version = self::receive($socket, $deadline);
        $isOld = $version === self::RC1 || version_compare($version ?? self::OLDEST, self::OLDEST, '<');
        if ($isOld && !self::$hasWarned) {
            self::$hasWarned = true;
            error_log('disque: ' . sprintf(self::WARNING, $socket->peer, $version, self::OLDEST));
        }
    }

    private static function receive(Socket $socket, Deadline $deadline): ?string
    {
        try {
            return Fields::of($socket->receive($deadline))['version'] ?? null;
        } catch (Refused $refusal) {
            // The HELLO of Disque 1.0-rc1 takes no arguments.
            return $refusal->startsWith('ERR wrong number of arguments') ? self::RC1 : null;
        }
    }
}
