<?php

declare(strict_types=1);

namespace Disque;

/**
 * Finds the objects that a framework's worker does not pass to its driver.
 *
 * Events would not do: older versions of Laravel lack them, and in Symfony a listener needs more configuration.
 *
 * @internal
 */
final class CallStack
{
    /**
     * Returns the nearest object of this class that is a caller, or the argument of one.
     *
     * @template T of object
     * @param class-string<T> $class
     * @return T|null
     */
    public static function find(string $class): ?object
    {
        foreach (debug_backtrace() as $frame) {
            foreach ([$frame['object'] ?? null, ...$frame['args'] ?? []] as $value) {
                if ($value instanceof $class) {
                    return $value;
                }
            }
        }
        return null;
    }
}
