<?php

declare(strict_types=1);

namespace Disque;

use Closure;
use Generator;

/**
 * Decides in which order a connection tries the nodes of the URL, and the IP addresses behind their host names.
 *
 * PHP takes the first address of a name that accepts the connection, which a frozen or drained node still does. So
 * this looks the other addresses up, but only once the names have failed.
 *
 * @internal
 */
final class Nodes
{
    /** Seconds after which the other nodes have noticed a silent one, and HELLO shows that. */
    private const DETECTION_SECONDS = 2;

    /** The index of the node in use, or else of the node to try first. */
    private int $current = 0;
    /** @var array<string, int> when the connection last left each name and each IP address, both with their port */
    private array $leftAt = [];
    /** @var array<string, Deadline> the names and IP addresses that gave no answer, and when HELLO will show that */
    private array $silent = [];

    /** @param non-empty-list<Address> $addresses */
    public function __construct(private readonly array $addresses)
    {
    }

    /** @return Generator<array{Address, string}> each node of the URL, with a host and a port at which to try it */
    public function candidates(): Generator
    {
        $unresolved = [];
        $later = array_slice($this->addresses, $this->current);
        foreach ([...$later, ...array_slice($this->addresses, 0, $this->current)] as $address) {
            if (isset($this->leftAt[$address->name])) {
                yield from $this->resolve($address) ?: [[$address, $address->name]];
            } else {
                yield [$address, $address->name];
                $unresolved[] = $address;
            }
        }
        foreach ($unresolved as $address) {
            // The name has most likely led to its first address.
            $all = $this->resolve($address);
            yield from [...array_slice($all, 1), ...array_slice($all, 0, 1)];
        }
    }

    /** @return Generator<array{Address, string}> like `candidates`, but each IP address only once, and no silent one */
    public function responsive(): Generator
    {
        foreach ($this->addresses as $address) {
            $all = $this->resolve($address) ?: [[$address, $address->name]];
            yield from array_filter($all, fn (array $each): bool => !isset($this->silent[$each[1]]));
        }
    }

    /** Remembers that this process has waited in vain for these names or IP addresses. */
    public function noteSilence(string ...$endpoints): void
    {
        $this->silent += array_fill_keys($endpoints, new Deadline(self::DETECTION_SECONDS));
    }

    /**
     * Forgets the silent nodes once the cluster has them back.
     *
     * @param Closure(): bool $isClusterWhole
     */
    public function reviewSilence(Closure $isClusterWhole): void
    {
        $detected = array_filter($this->silent, fn (Deadline $detection): bool => $detection->hasPassed());
        if ($detected && $isClusterWhole()) {
            $this->silent = array_diff_key($this->silent, $detected);
        }
    }

    /** Makes the socket's node the last one to try. */
    public function leave(Socket $socket): void
    {
        $this->current = array_search($socket->node, $this->addresses, true) + 1;
        $this->leftAt[$socket->node->name] = $this->leftAt[$socket->peer] = hrtime(true);
    }

    /** Makes the socket's node the first one to try. */
    public function select(Socket $socket): void
    {
        $this->current = array_search($socket->node, $this->addresses, true);
    }

    /** @return list<array{Address, string}> the most recently left last, or none unless there are several */
    private function resolve(Address $address): array
    {
        $endpoints = $address->endpoints();
        usort($endpoints, fn (string $a, string $b): int => ($this->leftAt[$a] ?? 0) <=> ($this->leftAt[$b] ?? 0));
        return count($endpoints) > 1 ? array_map(fn (string $each): array => [$address, $each], $endpoints) : [];
    }
}
