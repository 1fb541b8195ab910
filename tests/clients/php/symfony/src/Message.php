<?php

declare(strict_types=1);

namespace App;

final class Message
{
    /**
     * @param bool $waits whether its handler runs until the test opens the gate
     * @param bool $fails whether its handler throws
     * @param bool $crashes whether its handler kills the worker
     * @param list<string> $children the names of the messages that its handler dispatches
     */
    public function __construct(
        public string $name,
        public float $seconds = 0,
        public bool $waits = false,
        public bool $fails = false,
        public bool $crashes = false,
        public array $children = [],
    ) {
    }
}
