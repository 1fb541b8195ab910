<?php

declare(strict_types=1);

namespace Disque\Laravel;

use Closure;
use Illuminate\Contracts\Container\Container;
use Illuminate\Database\Connection;
use Illuminate\Support\Collection;
use PDO;
use PDOException;
use WeakReference;

/**
 * Stands between a database connection and Laravel's transaction manager, and tells pending jobs how their transaction
 * has ended. Laravel's callbacks and events would not do, because it skips them after a callback that throws.
 *
 * @internal
 */
final class TransactionObserver
{
    /** @var list<array{level: int, jobs: PendingJobs}> in the order of their dispatch, with their transaction's level */
    private array $pending = [];
    /** @var WeakReference<PDO>|null the session of the pending jobs, which this object must not keep open */
    private ?WeakReference $session = null;
    private int|false $processId = false;

    private function __construct(private readonly Connection $database, private readonly object $manager)
    {
    }

    /**
     * Returns the connections that are in a transaction. In newer versions, that of a test case does not count.
     *
     * @return array<Connection>
     */
    public static function openDatabases(Container $container): array
    {
        $isOpen = fn (Connection $each): bool => $each->transactionLevel() > 0
            && self::records($container->make('db.transactions'))->contains('connection', $each->getName())
            && self::managerOf($each);
        $hasManager = $container->resolved('db') && $container->bound('db.transactions');
        return $hasManager ? array_filter($container->make('db')->getConnections(), $isOpen) : [];
    }

    public static function of(Connection $database): self
    {
        $manager = self::managerOf($database);
        if (!$manager instanceof self) {
            $database->setTransactionManager($manager = new self($database, $manager));
        }
        return $manager;
    }

    public function add(PendingJobs $jobs): void
    {
        $this->pending[] = ['level' => $this->database->transactionLevel(), 'jobs' => $jobs];
        [$this->session, $this->processId] = [WeakReference::create($this->database->getPdo()), getmypid()];
    }

    public function begin(mixed $name, int $level): void
    {
        $this->manager->begin($name, $level);
        if ($level === 1) {
            // Laravel reports no commit that fails, and no disconnect.
            $this->endUncommitted();
        }
        // The jobs of a nested transaction that has committed belong to its parent.
        for ($index = count($this->pending) - 1; ($this->pending[$index]['level'] ?? 0) >= $level; $index--) {
            $this->pending[$index]['level'] = $level - 1;
        }
    }

    /** Older versions of Laravel pass no levels, and call this only for the outermost transaction. */
    public function commit(mixed $name, int ...$levels): mixed
    {
        $runCallbacks = fn (): mixed => $this->manager->commit($name, ...$levels);
        if (($levels[1] ?? 0) === 0 || $this->manager->afterCommitCallbacksShouldBeExecuted($levels[1])) {
            return PendingJobs::committed($this->takeAbove(0), $runCallbacks);
        }
        return $runCallbacks();
    }

    public function rollback(mixed $name, int $level): void
    {
        try {
            $level === 0 ? $this->endUncommitted() : PendingJobs::rolledBack($this->takeAbove($level));
        } finally {
            $this->manager->rollback($name, $level);
        }
    }

    /** @param list<mixed> $arguments */
    public function __call(string $method, array $arguments): mixed
    {
        return $this->manager->$method(...$arguments);
    }

    /** The database rolls back a transaction that is open when the program ends. A forked child does not end it. */
    public function __destruct()
    {
        if ($this->processId === getmypid()) {
            $this->endUncommitted();
        }
    }

    private static function records(object $manager): Collection
    {
        return method_exists($manager, 'callbackApplicableTransactions')
            ? $manager->callbackApplicableTransactions()
            : $manager->getTransactions();
    }

    private static function managerOf(Connection $database): ?object
    {
        return Closure::bind(fn (): ?object => $database->transactionsManager, null, Connection::class)();
    }

    /** Only a session that is still alive proves that no commit has succeeded without its reply. */
    private function endUncommitted(): void
    {
        $jobs = $this->takeAbove(0);
        if ($jobs) {
            $this->isSessionAlive() ? PendingJobs::rolledBack($jobs) : PendingJobs::inDoubt($jobs);
        }
    }

    private function isSessionAlive(): bool
    {
        try {
            return (bool) $this->session?->get()?->query('select 1');
        } catch (PDOException) {
            return false;
        }
    }

    /** @return list<PendingJobs> */
    private function takeAbove(int $level): array
    {
        $kept = array_filter($this->pending, fn (array $each): bool => $each['level'] <= $level);
        [$taken, $this->pending] = [array_diff_key($this->pending, $kept), array_values($kept)];
        return array_column($taken, 'jobs');
    }
}
