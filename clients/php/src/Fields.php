<?php

declare(strict_types=1);

namespace Disque;

/**
 * Reads the replies that list names and values in turn.
 *
 * @internal
 */
final class Fields
{
    /**
     * @param list<mixed>|null $list
     * @return array<string, mixed>
     */
    public static function of(?array $list): array
    {
        return array_column(array_chunk($list ?? [], 2), 1, 0);
    }
}
