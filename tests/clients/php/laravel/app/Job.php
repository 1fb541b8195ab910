<?php

declare(strict_types=1);

namespace App;

use Illuminate\Bus\Batchable;
use Illuminate\Bus\Queueable;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Bus\Dispatchable;
use Illuminate\Queue\InteractsWithQueue;
use RuntimeException;

/** Records each of its runs, and then does what its arguments say. */
class Job implements ShouldQueue
{
    use Batchable;
    use Dispatchable;
    use InteractsWithQueue;
    use Queueable;

    /**
     * @param bool $waits whether it runs until the test opens the gate
     * @param int $failures how many attempts throw
     * @param list<string> $children the names of the jobs that it dispatches
     * @param list<string> $calls its own methods that the first attempt calls
     */
    public function __construct(
        public string $name,
        public float $seconds = 0,
        public bool $waits = false,
        public int $failures = 0,
        public ?int $tries = null,
        public ?int $timeout = null,
        public ?array $backoff = null,
        public bool $shouldBeEncrypted = false,
        public array $children = [],
        public array $calls = [],
    ) {
    }

    public function handle(): void
    {
        $run = ['name' => $this->name, 'attempt' => $this->attempts(), 'queue' => $this->job->getQueue()];
        $line = json_encode($run + ['at' => microtime(true)]) . "\n";
        file_put_contents(getenv('APP_STATE') . '/runs', $line, FILE_APPEND);
        usleep((int) ($this->seconds * 1e6));
        while ($this->waits && !file_exists(getenv('APP_STATE') . '/gate')) {
            usleep(10_000);
        }
        foreach ($this->children as $name) {
            self::dispatch($name);
        }
        foreach ($this->attempts() === 1 ? $this->calls : [] as $method) {
            $this->$method();
        }
        if ($this->attempts() <= $this->failures) {
            throw new RuntimeException("$this->name is broken");
        }
    }
}
