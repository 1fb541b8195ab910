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
use Symfony\Component\Messenger\Exception\LogicException;
use Symfony\Component\Messenger\Exception\MessageDecodingFailedException;
use Symfony\Component\Messenger\Exception\TransportException;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\Stamp\TransportMessageIdStamp;
use Symfony\Component\Messenger\Transport\Receiver\MessageCountAwareInterface;
use Symfony\Component\Messenger\Transport\Serialization\SerializerInterface;
use Symfony\Component\Messenger\Transport\TransportInterface;
use Symfony\Component\Messenger\Worker;

/**
 * Messenger's transport on one queue. A job's body is a JSON object with the message's `body` and `headers`.
 *
 * @internal
 */
class DisqueTransport implements TransportInterface, MessageCountAwareInterface
{
    /** Messenger does not count crashes, so without this limit a message could kill workers until it expires. */
    private const MAX_DELIVERIES = 3;
    /** In seconds. A signal does not interrupt a fetch, so a long `block_for` takes several. */
    private const LONGEST_FETCH = 1;

    protected readonly Jobs $jobs;
    private readonly string $queue;
    private readonly float $blockFor;

    public function __construct(Settings $settings, private readonly SerializerInterface $serializer)
    {
        $this->jobs = new Jobs($settings, $settings->seconds('lease', 3600, 1), self::isStopping(...));
        $this->queue = $settings->path === '' ? 'messages' : $settings->path;
        $this->blockFor = $settings->seconds('block_for', 0, 0);
    }

    public function send(Envelope $envelope): Envelope
    {
        $encoded = $this->serializer->encode($envelope);
        $delay = ($envelope->last(DelayStamp::class)?->getDelay() ?? 0) / 1000;
        $id = self::translateErrors(function () use ($encoded, $delay): string {
            $message = ['body' => $encoded['body'], 'headers' => (object) ($encoded['headers'] ?? [])];
            $body = json_encode($message, JSON_THROW_ON_ERROR | JSON_UNESCAPED_UNICODE | JSON_UNESCAPED_SLASHES);
            return $this->jobs->add($this->queue, $body, $delay, self::MAX_DELIVERIES);
        });
        return $envelope->with(new TransportMessageIdStamp($id));
    }

    /** @return list<Envelope> */
    public function get(): iterable
    {
        return self::translateErrors(function (): array {
            $end = new Deadline($this->blockFor);
            do {
                $delivery = $this->jobs->fetch([$this->queue], min(self::LONGEST_FETCH, $end->secondsLeft()));
            } while (!$delivery && !$end->hasPassed() && !self::isStopping());
            return $delivery ? [$this->decode($delivery)] : [];
        });
    }

    public function ack(Envelope $envelope): void
    {
        self::translateErrors(fn () => $this->jobs->acknowledge(self::deliveryOf($envelope)));
    }

    /** Messenger has already sent any retry as a new message, so returning this one would leave a second copy. */
    public function reject(Envelope $envelope): void
    {
        $this->ack($envelope);
    }

    public function getMessageCount(): int
    {
        return self::translateErrors(fn (): int => $this->jobs->statistics($this->queue)['len']);
    }

    /** Reads the worker's private flag, which no method or event reveals. */
    protected static function isStopping(): bool
    {
        $worker = CallStack::find(Worker::class);
        return $worker && (fn (): bool => $this->shouldStop ?? false)->call($worker);
    }

    protected static function deliveryOf(Envelope $envelope): Delivery
    {
        return $envelope->last(DisqueReceivedStamp::class)?->delivery
            ?? throw new LogicException('The message was not received from disque.');
    }

    /** Dead-letters a message that cannot be decoded, so that it can be redriven once the application can read it. */
    private function decode(Delivery $delivery): Envelope
    {
        try {
            $message = json_decode($delivery->body, true);
            if (!is_string($message['body'] ?? null) || !is_array($message['headers'] ?? null)) {
                throw new MessageDecodingFailedException('The job is no JSON object with "body" and "headers".');
            }
            return $this->serializer->decode($message)
                ->withoutAll(TransportMessageIdStamp::class)
                ->with(new TransportMessageIdStamp($delivery->id), new DisqueReceivedStamp($delivery));
        } catch (MessageDecodingFailedException $error) {
            $this->jobs->deadLetter($delivery, $error::class . ': ' . $error->getMessage());
            throw $error;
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
