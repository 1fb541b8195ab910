<?php

declare(strict_types=1);

namespace App;

use RuntimeException;
use Symfony\Component\Messenger\MessageBusInterface;

/** Records each of its runs, and then does what the message says. */
final class Handler
{
    public function __construct(private readonly MessageBusInterface $bus)
    {
    }

    public function __invoke(Message $message): void
    {
        $line = json_encode(['name' => $message->name, 'at' => microtime(true)]) . "\n";
        file_put_contents(getenv('APP_STATE') . '/runs', $line, FILE_APPEND);
        usleep((int) ($message->seconds * 1e6));
        while ($message->waits && !file_exists(getenv('APP_STATE') . '/gate')) {
            usleep(10_000);
        }
        foreach ($message->children as $name) {
            $this->bus->dispatch(new Message($name));
        }
        if ($message->crashes) {
            posix_kill(getmypid(), SIGKILL);
        }
        if ($message->fails) {
            throw new RuntimeException("$message->name is broken");
        }
    }
}
