<?php

declare(strict_types=1);

namespace App;

use RuntimeException;

/** Records each of its runs, and then does what the message says. */
final class Handler
{
    public function __invoke(Message $message): void
    {
        $line = json_encode(['name' => $message->name, 'at' => microtime(true)]) . "\n";
        file_put_contents(getenv('APP_STATE') . '/runs', $line, FILE_APPEND);
        usleep((int) ($message->seconds * 1e6));
        while ($message->waits && !file_exists(getenv('APP_STATE') . '/gate')) {
            usleep(10_000);
        }
        if ($message->crashes) {
            posix_kill(getmypid(), SIGKILL);
        }
        if ($message->fails) {
            throw new RuntimeException("$message->name is broken");
        }
    }
}
