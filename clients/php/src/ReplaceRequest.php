<?php

declare(strict_types=1);

namespace Disque;

/**
 * One ACKJOB … THEN, which atomically replaces a leased job by a copy. The server recognizes a resend.
 *
 * @internal
 */
final class ReplaceRequest
{
    public bool $isQueuePaused = false;

    /** @param list<string|int> $options the copy's options for ADDJOB */
    public function __construct(
        private readonly Delivery $job,
        private readonly string $body,
        private readonly array $options,
    ) {
    }

    /** Returns the copy's ID, or null if the server has refused it. */
    public function send(Connection $connection): ?string
    {
        $id = $connection->repeat($this->attempt(...));
        if ($id !== null) {
            $connection->noteAcknowledged($this->job->id);
        }
        return $id;
    }

    private function attempt(Socket $socket, Deadline $deadline): ?string
    {
        $copy = ['ADDJOB', $this->job->queue, $this->body, (int) (AddRequest::REPLICATION_TIMEOUT * 1000)];
        $command = ['ACKJOB', $this->job->id, 'TOKEN', $this->job->token, 'THEN', ...$copy, ...$this->options];
        try {
            $timeout = AddRequest::REPLICATION_TIMEOUT + AddRequest::REPLY_TIMEOUT;
            return $socket->call($command, $deadline->within($timeout));
        } catch (Refused $refusal) {
            $this->isQueuePaused = $refusal->startsWith('PAUSED');
            // A lack of nodes or of disk space can last long, and the worker must go on meanwhile.
            $mayLast = $refusal->startsWith('NOREPL Not enough') || $refusal->startsWith('MISCONF');
            return $refusal->isTemporary() && !$mayLast ? throw $refusal : null;
        }
    }
}
