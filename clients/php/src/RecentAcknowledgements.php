<?php

declare(strict_types=1);

namespace Disque;

use SplQueue;

/**
 * Remembers the jobs that this process has recently acknowledged, to acknowledge them again at the next node.
 *
 * A node needs a few seconds to notice that it is cut off. The other nodes miss its acknowledgements meanwhile, and
 * would deliver those jobs again.
 *
 * @internal
 */
final class RecentAcknowledgements
{
    private const SECONDS = 10;
    private const MOST_JOBS = 10_000;

    /** @var SplQueue<array{id: string, expiry: Deadline}> the oldest first */
    private readonly SplQueue $jobs;

    public function __construct()
    {
        $this->jobs = new SplQueue();
    }

    public function add(string $id): void
    {
        $this->jobs->enqueue(['id' => $id, 'expiry' => new Deadline(self::SECONDS)]);
        while ($this->jobs->count() > self::MOST_JOBS || $this->jobs->bottom()['expiry']->hasPassed()) {
            $this->jobs->dequeue();
        }
    }

    public function repeatAt(Socket $socket, Deadline $deadline): void
    {
        try {
            if (!$this->jobs->isEmpty()) {
                $socket->call(['ACKJOB', ...array_column(iterator_to_array($this->jobs), 'id')], $deadline);
            }
        } catch (Refused) {
            // This only saves duplicates, so a refusal must not keep the worker from the node.
        }
    }
}
