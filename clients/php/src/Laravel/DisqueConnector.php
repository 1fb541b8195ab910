<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Disque\Jobs;
use Disque\Settings;
use Illuminate\Queue\Connectors\ConnectorInterface;
use InvalidArgumentException;
use SensitiveParameter;

/**
 * Creates the queue for a connection of config/queue.php.
 *
 * @internal
 */
final class DisqueConnector implements ConnectorInterface
{
    /** @param array<string, mixed> $config */
    public function connect(#[SensitiveParameter] array $config): DisqueQueue
    {
        if (!is_string($config['url'] ?? null) || $config['url'] === '') {
            throw new InvalidArgumentException('The disque connection needs a url, such as disque://localhost:7711');
        }
        // Other keys belong to Laravel or to other packages. Those that ask for TLS are passed on to be refused.
        $options = array_intersect_key($config, array_flip(['retry_after', ...Settings::OPTIONS]))
            + array_filter($config, self::asksForTls(...), ARRAY_FILTER_USE_BOTH);
        $settings = new Settings($config['url'], $options, ['retry_after']);
        if (!in_array($settings->path, ['', '0'], true)) {
            throw new InvalidArgumentException('Invalid disque URL: name the queue with the option queue, not a path');
        }
        // Jobs have no delivery limit, because Laravel applies its own and records the failure.
        $jobs = new Jobs($settings, $settings->seconds('retry_after', 90, 1), 0, WorkerState::isStopping(...));
        $queue = ($config['queue'] ?? null) ?: 'default';
        return new DisqueQueue($jobs, $queue, (bool) ($config['after_commit'] ?? true));
    }

    /** Whether an entry turns TLS on in a Redis connection of Laravel, or looks as if it did. */
    private static function asksForTls(mixed $value, int|string $name): bool
    {
        return $name === 'scheme' ? $value === 'tls' : $value && preg_match('/ssl|tls/i', (string) $name);
    }
}
