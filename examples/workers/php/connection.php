<?php
// Sends commands through Predis or phpredis. README.md describes the settings.
declare(strict_types=1);

// For phpredis, require phpredis.php instead.
require __DIR__ . '/predis.php';

/** No node has confirmed the command, which may or may not have run. */
class Unavailable extends Exception {}

/** The server has answered with an error. */
class Refused extends Exception {}

class Connection
{
    // Another node may accept the command after these errors.
    private const TEMPORARY = '/^(LEAVING|LOADING|IDONTKNOW|NOREPL|MISCONF|IOERR|STALE .*did not answer|ERR max number|ERR unknown command .SENTINEL)/';
    private Closure $send;

    /** $isStopping returns whether the program has been asked to stop. */
    public function __construct(private ?Closure $isStopping = null)
    {
        $nodes = array_map(fn ($node) => parse_url("//$node"), explode(',', getenv('DISQUE_NODES') ?: '127.0.0.1:7711'));
        $this->send = connect($nodes, getenv('DISQUE_USER') ?: 'default', getenv('DISQUE_PASSWORD'), getenv('DISQUE_CA'));
    }

    /** Sends a command that is safe to repeat, and repeats it through an outage of up to 30 seconds. */
    public function call(string|int ...$command): mixed
    {
        $start = hrtime(true);
        while (true) {
            try {
                return ($this->send)($command);
            } catch (Exception $error) {
                if ($error instanceof Refused && !preg_match(self::TEMPORARY, $error->getMessage())) {
                    throw $error;
                }
                error_log("repeating: {$error->getMessage()}");
                // A stopping worker gives up a fetch soon, but waits for a failover to report its job.
                $whenStopping = in_array($command[0], ['GETJOB', 'DECLARE'], true) ? 2e9 : 10e9;
                if (hrtime(true) - $start > ($this->isStopping?->__invoke() ? $whenStopping : 30e9)) {
                    throw new Unavailable($error->getMessage());
                }
                usleep(200_000);
            }
        }
    }
}
