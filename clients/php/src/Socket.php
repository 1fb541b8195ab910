<?php

declare(strict_types=1);

namespace Disque;

use Closure;
use SensitiveParameter;

/**
 * Speaks RESP2 with one node. After `Unavailable`, a reply may still arrive, so the caller must drop the socket.
 *
 * This uses PHP's streams instead of a Redis library, because each step needs its own timeout: a short one for the
 * probe, and longer ones afterwards. Predis 1 allows that only through its raw socket, which Predis 3 hides, and an
 * application may have any version of Predis, or phpredis.
 *
 * @internal
 */
final class Socket
{
    private const LONGEST_LINE = 65536;
    /** The first byte of a TLS port's answer to plain text. */
    private const TLS_ALERT = "\x15";
    private const HOW_TO_LOG_IN = ' Put the login into the URL, as in disque://user:password@host';

    /** The IP address and the port of the other end. */
    public readonly string $peer;
    /** Whether CLIENT SETNAME was sent. */
    public bool $isNamed = false;
    /** @var resource PHP closes it together with this object. */
    private mixed $stream;

    /**
     * @param string $endpoint the node's name, or one of its IP addresses with the port
     * @param array<string, string> $tls PHP's SSL context options
     */
    public function __construct(public readonly Address $node, string $endpoint, array $tls, Deadline $deadline)
    {
        $url = ($node->usesTls ? 'tls://' : 'tcp://') . $endpoint;
        $tls += $endpoint === $node->name ? [] : ['peer_name' => rtrim($node->host, '.')];
        $context = stream_context_create(['socket' => ['tcp_nodelay' => true], 'ssl' => $tls]);
        // The socket is not persistent, because an aborted request could leave a reply in it.
        $this->stream = $this->check(
            fn (): mixed => stream_socket_client($url, timeout: self::timeout($deadline), context: $context),
        );
        $this->peer = stream_socket_get_name($this->stream, true) ?: $endpoint;
    }

    /** @param list<string|int> $command */
    public function call(array $command, Deadline $deadline): mixed
    {
        $this->send([$command], $deadline);
        return $this->receive($deadline);
    }

    /**
     * Sends commands in one round trip, and returns their replies. An error reply is a `Refused` among them.
     *
     * @param list<list<string|int>> $commands
     * @return list<mixed>
     */
    public function pipeline(array $commands, Deadline $deadline): array
    {
        $this->send($commands, $deadline);
        $this->setTimeout($deadline);
        return $this->check(fn (): mixed => $this->readList(count($commands)));
    }

    /** @param list<list<string|int>> $commands */
    public function send(#[SensitiveParameter] array $commands, Deadline $deadline): void
    {
        $request = '';
        foreach ($commands as $command) {
            $request .= '*' . count($command) . "\r\n";
            foreach ($command as $word) {
                $request .= '$' . strlen((string) $word) . "\r\n$word\r\n";
            }
        }
        $this->setTimeout($deadline);
        $this->check(fn (): bool => fwrite($this->stream, $request) === strlen($request));
    }

    /** Returns a string, an integer, null or a list of those. Throws `Refused` for an error reply. */
    public function receive(Deadline $deadline): mixed
    {
        $this->setTimeout($deadline);
        $reply = $this->check($this->read(...));
        return $reply instanceof Refused ? throw $reply : $reply;
    }

    /** Reads one value. Returns false if the stream ends or times out first. */
    private function read(): mixed
    {
        $line = fgets($this->stream, self::LONGEST_LINE);
        if (str_starts_with((string) $line, self::TLS_ALERT)) {
            throw new Unavailable('the port speaks TLS, so use a disques:// URL');
        }
        if ($line === false || !str_ends_with($line, "\r\n")) {
            return false;
        }
        $text = substr($line, 1, -2);
        return match ($line[0]) {
            '+' => $text,
            '-' => new Refused(str_starts_with($text, 'NOAUTH') ? $text . self::HOW_TO_LOG_IN : $text),
            ':' => (int) $text,
            '$' => $text === '-1' ? null : $this->readString((int) $text),
            '*' => $text === '-1' ? null : $this->readList((int) $text),
            default => throw new Unavailable('the reply is not in the Redis protocol'),
        };
    }

    private function readString(int $length): string|false
    {
        $text = (string) stream_get_contents($this->stream, $length + 2);
        return strlen($text) === $length + 2 ? substr($text, 0, -2) : false;
    }

    /** @return list<mixed>|false */
    private function readList(int $count): array|false
    {
        for ($items = []; $count > 0; $count--) {
            $item = $this->read();
            if ($item === false) {
                return false;
            }
            $items[] = $item;
        }
        return $items;
    }

    /** Runs stream functions, and throws if the result is false. PHP reports the cause only in warnings. */
    private function check(Closure $operation): mixed
    {
        $warnings = [];
        set_error_handler(function (int $level, string $warning) use (&$warnings): bool {
            $warnings[] = preg_replace(['/^\w+\(\): /', '/\s+/'], ['', ' '], $warning);
            return true;
        }, E_WARNING | E_NOTICE);
        try {
            $result = $operation();
        } finally {
            restore_error_handler();
        }
        if ($result !== false) {
            return $result;
        }
        $hasTimedOut = isset($this->stream) && stream_get_meta_data($this->stream)['timed_out'];
        throw new Unavailable($hasTimedOut ? 'no reply in time' : $warnings[0] ?? 'the node closed the connection');
    }

    private function setTimeout(Deadline $deadline): void
    {
        stream_set_timeout($this->stream, 0, (int) (self::timeout($deadline) * 1e6));
    }

    /** The result is never zero, which a TLS stream takes as no timeout. */
    private static function timeout(Deadline $deadline): float
    {
        return max(0.001, $deadline->secondsLeft());
    }
}
