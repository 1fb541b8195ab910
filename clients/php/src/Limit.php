<?php

declare(strict_types=1);

namespace Disque;

/** A limit's own values and its use, as `Limits::get` returns them. */
final class Limit
{
    public readonly string $name;
    /** Such as `5/30s`, or null if unlimited. */
    public readonly ?string $rate;
    public readonly ?string $costRate;
    /** 0 if unlimited. */
    public readonly int $inFlight;
    /** In seconds. */
    public readonly float $burst;
    public readonly int $weight;
    /** @var list<string> the names whose `limit` it is */
    public readonly array $tasks;
    /** What the rate has saved up, or owes if negative. */
    public readonly int $rateLevel;
    /** The same for the cost rate. */
    public readonly int $costLevel;
    /** The calls that workers are running. */
    public readonly int $running;
    /** About how many calls jobs and `take` have made in the last minute. */
    public readonly int $calls;
    /** The cost of those calls. */
    public readonly int $cost;
    /** How many queues run calls, have done so in that minute, or wait. */
    public readonly int $activeQueues;
    public readonly int $waitingQueues;
    /**
     * The 100 active queues that have used the most.
     *
     * @var list<array{name: string, running: int, calls: int, cost: int, waiting: bool}>
     */
    public readonly array $queues;

    /**
     * @param array<string, mixed> $fields the reply to LIMIT GET
     * @internal
     */
    public function __construct(array $fields)
    {
        $this->name = $fields['name'];
        $this->rate = $fields['rate'] ?: null;
        $this->costRate = $fields['cost-rate'] ?: null;
        $this->inFlight = $fields['in-flight'];
        $this->burst = $fields['burst'] / 1000;
        $this->weight = $fields['weight'];
        $this->tasks = $fields['tasks'];
        $this->rateLevel = $fields['rate-level'];
        $this->costLevel = $fields['cost-level'];
        $this->running = $fields['running'];
        $this->calls = $fields['calls'];
        $this->cost = $fields['cost'];
        $this->activeQueues = $fields['active-queues'];
        $this->waitingQueues = $fields['waiting-queues'];
        $this->queues = array_map(
            fn (array $queue): array => [...$queue, 'waiting' => $queue['waiting'] === 1],
            array_map(Fields::of(...), $fields['queues']),
        );
    }
}
