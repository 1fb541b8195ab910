<?php

declare(strict_types=1);

namespace Disque;

use InvalidArgumentException;
use SensitiveParameter;

/**
 * Parses and checks a URL and its options. Errors never quote the URL, because any part of it may be the password.
 *
 * @internal
 */
final class Settings
{
    /** The options that both frameworks have. */
    public const OPTIONS = ['ttl', 'probe_timeout', 'tls_ca', 'tls_cert', 'tls_key', 'queue_prefix', 'deadline'];

    private const TLS_FILES = ['tls_ca' => 'cafile', 'tls_cert' => 'local_cert', 'tls_key' => 'local_pk'];
    private const LONGEST_SECONDS = 2 ** 31 - 1;

    /** @var non-empty-list<Address> */
    public readonly array $nodes;
    /** The URL's path without its leading slash, or an empty string. */
    public readonly string $path;
    /** @var array<string, string> PHP's SSL context options */
    public readonly array $tls;
    /** Seconds that a job lives after it is due, or null for no limit. */
    public readonly ?float $ttl;
    public readonly float $probeTimeout;
    /** The start of every queue's name on the server. */
    public readonly string $prefix;
    /** Seconds after which a dispatch is given up, or null for the default. */
    public readonly ?float $deadline;
    /** @var array<string, mixed> */
    private readonly array $options;

    /**
     * @param array<string, mixed> $options the URL's query overrides them
     * @param list<string> $ownOptions the names of the framework's further options
     */
    public function __construct(#[SensitiveParameter] string $url, array $options, array $ownOptions)
    {
        $urls = array_map(self::split(...), preg_split('#[,;]\s*(?=(?:disques?|rediss?)://)#', trim($url)));
        $configured = $options;
        $options = array_replace($options, ...array_column($urls, 'query'));
        // Environment variables that are unset or empty arrive as null or an empty string.
        $this->options = array_filter($options, fn (mixed $value): bool => $value !== null && $value !== '');
        $this->ttl = isset($this->options['ttl']) ? $this->seconds('ttl', 0, 1) : null;
        $this->probeTimeout = $this->seconds('probe_timeout', 0.25, 0.001);
        $this->deadline = isset($this->options['deadline']) ? $this->seconds('deadline', 0, 0.1) : null;
        // The name `prefix` is taken: a Laravel connection may have kept it from SQS.
        $prefix = $this->options['queue_prefix'] ?? '';
        if (!(is_string($prefix) || is_int($prefix)) || str_contains((string) $prefix, '*')) {
            throw new InvalidArgumentException('The disque option queue_prefix needs a text without *');
        }
        $this->prefix = (string) $prefix;
        $this->tls = $this->tlsFiles();
        $this->path = (string) current(array_filter(array_column($urls, 'path'), strlen(...)));
        $nodes = [];
        // The nodes are one cluster, and get the same password.
        $usesTls = $this->tls || in_array(true, array_column($urls, 'usesTls'), true);
        foreach ($urls as ['hosts' => $hosts, 'credentials' => $credentials]) {
            foreach (explode(',', $hosts) as $host) {
                $nodes[] = new Address($host, $usesTls, $credentials);
            }
        }
        $this->nodes = $nodes;
        // This comes last, because the query of a URL with an invalid node may be the rest of a password.
        $known = [...$ownOptions, ...self::OPTIONS];
        $unknown = current(array_diff(array_keys($options), $known));
        if ($unknown !== false) {
            $isSafe = array_key_exists($unknown, $configured) || !self::mayBePassword((string) $unknown, $url);
            $name = $isSafe ? " \"$unknown\"" : '';
            $advice = 'The options are ' . implode(', ', $known) . '. For TLS, start the URL with disques://';
            throw new InvalidArgumentException("Unknown disque option$name. $advice");
        }
    }

    public function seconds(string $option, float $default, float $least): float
    {
        $value = $this->options[$option] ?? $default;
        if (!is_numeric($value) || $value < $least || $value > self::LONGEST_SECONDS) {
            throw new InvalidArgumentException("The disque option $option needs a number of seconds, at least $least");
        }
        return (float) $value;
    }

    /**
     * Splits one URL. `parse_url` cannot, because the URL may have several hosts and an unescaped password.
     *
     * @return array{usesTls: bool, credentials: list<string>, hosts: string, path: string, query: array<mixed>}
     */
    private static function split(#[SensitiveParameter] string $url): array
    {
        preg_match('#^(?:(\w+)://)?(?:(.*)@)?([^/?]*)/?([^?]*)\??(.*)$#s', $url, $parts, PREG_UNMATCHED_AS_NULL);
        [, $scheme, $credentials, $hosts, $path, $query] = $parts;
        $scheme = strtolower($scheme ?? 'disque');
        if (!in_array($scheme, ['disque', 'disques', 'redis', 'rediss'], true)) {
            throw new InvalidArgumentException('Invalid disque URL: it must start with disque:// or disques://');
        }
        // What looks like credentials may be the start of `host?tls_ca=/openssl@3`, or of a URL with another scheme.
        if (preg_match('#[?&](ssl|tls|password)\w*=|(disques|rediss)[\w+]*:?/|[,;\s][\w+]+://#i', $credentials ?? '')) {
            throw new InvalidArgumentException(
                'Invalid disque URL: an option or another URL stands before an @. For TLS, start with disques://. '
                . 'Put commas between URLs, and percent-encode passwords and the values of options',
            );
        }
        // It would become the name of Symfony's queue, or the value of an option.
        if (preg_match('#[,;\s][\w+]+://#', "$path?$query")) {
            throw new InvalidArgumentException(
                'Invalid disque URL: put commas between URLs, and start each with disque:// or disques://',
            );
        }
        // Without a user, as in `:password@` or `password@`, AUTH takes only the password.
        $credentials = $credentials === null ? [] : explode(':', $credentials, 2);
        if (($credentials[0] ?? null) === '') {
            array_shift($credentials);
        }
        parse_str($query, $options);
        return [
            'usesTls' => $scheme === 'disques' || $scheme === 'rediss',
            'credentials' => $credentials === [''] ? [] : array_map(rawurldecode(...), $credentials),
            'hosts' => $hosts,
            'path' => rawurldecode($path),
            'query' => $options,
        ];
    }

    /** Whether a name from the URL's query also stands before an `@`, or does not look like an option with a value. */
    private static function mayBePassword(string $name, #[SensitiveParameter] string $url): bool
    {
        return str_contains(rawurldecode(substr($url, 0, (int) strrpos($url, '@'))), $name)
            || !preg_match('/^[a-z_-]+$/iD', $name)
            || !preg_match("/[?&]$name=[^=&]/", $url);
    }

    /** @return array<string, string> */
    private function tlsFiles(): array
    {
        $files = [];
        foreach (array_intersect_key($this->options, self::TLS_FILES) as $option => $path) {
            if (!is_string($path) || !is_file($path) || !is_readable($path)) {
                throw new InvalidArgumentException("The disque option $option must be the path of a readable file");
            }
            $files[self::TLS_FILES[$option]] = $path;
        }
        if (isset($files['local_pk']) && !isset($files['local_cert'])) {
            throw new InvalidArgumentException('The disque option tls_key needs tls_cert');
        }
        return $files;
    }
}
