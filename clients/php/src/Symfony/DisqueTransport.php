<?php

declare(strict_types=1);

namespace Disque\Symfony;

use Closure;
use Disque\CallStack;
use Disque\Deadline;
use Disque\Delivery;
use Disque\Jobs;
use Disque\Refused;
use Disque\Settings;
use Disque\Unavailable;
use JsonException;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Event\WorkerMessageFailedEvent;
use Symfony\Component\Messenger\Exception\HandlerFailedException;
use Symfony\Component\Messenger\Exception\LogicException;
use Symfony\Component\Messenger\Exception\MessageDecodingFailedException;
use Symfony\Component\Messenger\Exception\TransportException;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\Stamp\RedeliveryStamp;
use Symfony\Component\Messenger\Stamp\SentToFailureTransportStamp;
use Symfony\Component\Messenger\Stamp\TransportMessageIdStamp;
use Symfony\Component\Messenger\Transport\Receiver\MessageCountAwareInterface;
use Symfony\Component\Messenger\Transport\Serialization\SerializerInterface;
use Symfony\Component\Messenger\Transport\TransportInterface;
use Symfony\Component\Messenger\Worker;
use WeakMap;

/**
 * Messenger's transport on one queue. A job's body is a JSON object with the message's `body` and `headers`.
 * It begins with the message's `class`, which is only for the dashboard.
 *
 * @internal
 */
class DisqueTransport implements TransportInterface, MessageCountAwareInterface
{
    /** Messenger does not count crashes, so without this limit a message could kill workers until it expires. */
    protected const MAX_DELIVERIES = 3;
    /** In seconds. A signal does not interrupt a fetch, so a long `block_for` takes several. */
    private const LONGEST_FETCH = 1;

    /** @var WeakMap<object, array<int, true>>|null by worker, the transports whose last fetch found a message */
    private static ?WeakMap $busy = null;

    protected readonly Jobs $jobs;
    private readonly string $queue;
    private readonly float $blockFor;

    public function __construct(Settings $settings, private readonly SerializerInterface $serializer)
    {
        $lease = $settings->seconds('lease', 3600, 1);
        $this->jobs = new Jobs($settings, $lease, self::MAX_DELIVERIES, self::isStopping(...));
        $this->queue = $settings->path === '' ? 'messages' : $settings->path;
        $this->blockFor = $settings->seconds('block_for', 0, 0);
    }

    public function send(Envelope $envelope): Envelope
    {
        $encoded = $this->serializer->encode($envelope);
        $delay = ($envelope->last(DelayStamp::class)?->getDelay() ?? 0) / 1000;
        $id = self::translateErrors(function () use ($envelope, $encoded, $delay): string {
            $message = ['body' => $encoded['body'], 'headers' => (object) ($encoded['headers'] ?? [])];
            $message = ['class' => get_debug_type($envelope->getMessage()), ...$message];
            $body = json_encode($message, JSON_THROW_ON_ERROR | JSON_UNESCAPED_UNICODE | JSON_UNESCAPED_SLASHES);
            $event = $this->failureBehind($envelope);
            return $event ? $this->sendFailed($event, $body, $delay) : $this->jobs->add($this->queue, $body, $delay);
        });
        return $envelope->with(new TransportMessageIdStamp($id));
    }

    /** @return list<Envelope> */
    public function get(): iterable
    {
        $envelope = self::outlastOutage(function (): ?Envelope {
            $delivery = $this->fetch();
            return $delivery ? $this->decode($delivery) : null;
        });
        return $envelope ? [$envelope] : [];
    }

    public function ack(Envelope $envelope): void
    {
        [$job, $error] = [self::deliveryOf($envelope), $envelope->last(DisqueReceivedStamp::class)->unsavedFailure];
        self::outlastOutage(fn () => $error ? $this->jobs->deadLetter($job, $error) : $this->jobs->acknowledge($job));
    }

    /** Messenger has already sent any retry as a new message, so returning this one would leave a second copy. */
    public function reject(Envelope $envelope): void
    {
        $this->ack($envelope);
    }

    public function getMessageCount(): int
    {
        return self::translateErrors(fn (): int => $this->jobs->statistics($this->queue)->totals()['len']);
    }

    /** Reads the worker's private flag, which no method or event reveals. */
    protected static function isStopping(): bool
    {
        $worker = CallStack::find(Worker::class);
        return $worker && Closure::bind(fn (): bool => $worker->shouldStop ?? false, null, Worker::class)();
    }

    protected static function deliveryOf(Envelope $envelope): Delivery
    {
        return $envelope->last(DisqueReceivedStamp::class)?->delivery
            ?? throw new LogicException('The message was not received from disque.');
    }

    /** Blocks only while the worker's other transports are idle, because it asks this one before each message. */
    private function fetch(): ?Delivery
    {
        self::$busy ??= new WeakMap();
        $worker = CallStack::find(Worker::class) ?? $this;
        $own = [spl_object_id($this) => true];
        $others = array_diff_key(self::$busy[$worker] ?? [], $own);
        $end = new Deadline($others ? 0 : $this->blockFor);
        do {
            $delivery = $this->jobs->fetch([$this->queue], min(self::LONGEST_FETCH, $end->secondsLeft()));
        } while (!$delivery && !$end->hasPassed() && !self::isStopping());
        self::$busy[$worker] = $delivery ? $others + $own : $others;
        return $delivery;
    }

    /** Returns the failure for which the worker sends this message again, or to the failure transport, if it does. */
    private function failureBehind(Envelope $envelope): ?WorkerMessageFailedEvent
    {
        $received = $envelope->last(DisqueReceivedStamp::class);
        $event = $received?->delivery->isReleased === false ? CallStack::find(WorkerMessageFailedEvent::class) : null;
        if (!$event || $event->getEnvelope()->last(DisqueReceivedStamp::class) !== $received) {
            return null;
        }
        // The application's own listeners may send the message elsewhere too.
        $isFromWorker = $event->willRetry()
            ? $received->transportId === spl_object_id($this)
            : $envelope->last(SentToFailureTransportStamp::class) !== null;
        return $isFromWorker ? $event : null;
    }

    /** Does not throw if the queue refuses the message, because that would end the worker. */
    private function sendFailed(WorkerMessageFailedEvent $event, string $body, float $delay): string
    {
        [$received, $error] = [$event->getEnvelope()->last(DisqueReceivedStamp::class), $event->getThrowable()];
        $error = $error instanceof HandlerFailedException ? $error->getPrevious() ?? $error : $error;
        $job = $received->delivery;
        try {
            $id = $event->willRetry() ? $this->jobs->release($job, $body, $delay, $error) : null;
            return $id ?? $this->jobs->add($this->queue, $body, $delay);
        } catch (Refused | Unavailable $refusal) {
            $received->unsavedFailure = $job->isAcknowledged ? throw $refusal : $error;
            error_log("The disque job $job->id becomes a dead letter: {$refusal->getMessage()}");
            return $job->id;
        }
    }

    /** Dead-letters a message that cannot be decoded, so that it can be redriven once the application can read it. */
    private function decode(Delivery $delivery): ?Envelope
    {
        try {
            $message = json_decode($delivery->body, true);
            if (!is_string($message['body'] ?? null) || !is_array($message['headers'] ?? null)) {
                throw new MessageDecodingFailedException('The job is no JSON object with "body" and "headers".');
            }
            unset($message['class']);
            $received = new DisqueReceivedStamp($delivery, spl_object_id($this));
            $envelope = $this->serializer->decode($message)
                ->withoutAll(TransportMessageIdStamp::class)
                ->with(new TransportMessageIdStamp($delivery->id), $received);
            // From Symfony 8.1 on, a serializer returns its failure, and the worker is not meant to end.
            if ($envelope->getMessage() instanceof MessageDecodingFailedException) {
                $this->jobs->deadLetter($delivery, $envelope->getMessage());
                error_log("The disque job $delivery->id becomes a dead letter, since it cannot be decoded.");
                return null;
            }
            // A retry that has returned the job could not count itself in the body.
            $returns = $delivery->returns(self::MAX_DELIVERIES);
            $retries = RedeliveryStamp::getRetryCountFromEnvelope($envelope) + $returns;
            return $returns > 0 ? $envelope->with(new RedeliveryStamp($retries)) : $envelope;
        } catch (MessageDecodingFailedException $error) {
            $this->jobs->deadLetter($delivery, $error);
            throw $error;
        }
    }

    /** In a worker, which any exception would end, this logs an outage and returns null. */
    private static function outlastOutage(Closure $operation): mixed
    {
        try {
            return self::translateErrors($operation);
        } catch (TransportException $error) {
            if (!$error->getPrevious() instanceof Unavailable || !CallStack::find(Worker::class)) {
                throw $error;
            }
            error_log($error->getMessage());
            return null;
        }
    }

    private static function translateErrors(Closure $operation): mixed
    {
        try {
            return $operation();
        } catch (Refused | Unavailable | JsonException $error) {
            throw new TransportException($error->getMessage(), 0, $error);
        }
    }
}
