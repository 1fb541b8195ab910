<?php

declare(strict_types=1);

namespace Disque\Symfony;

use Disque\Jobs;
use Disque\Refused;
use Disque\Settings;
use Disque\Unavailable;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Transport\Receiver\KeepaliveReceiverInterface;
use Symfony\Component\Messenger\Transport\Serialization\SerializerInterface;

/**
 * Adds `messenger:consume --keepalive`. It is a class of its own, because its interface exists only from Symfony 7.2.
 *
 * @internal
 */
final class KeepaliveTransport extends DisqueTransport implements KeepaliveReceiverInterface
{
    /** Has its own connection, because `keepalive` runs in a signal handler and can interrupt another command. */
    private readonly Jobs $renewals;

    public function __construct(Settings $settings, SerializerInterface $serializer)
    {
        parent::__construct($settings, $serializer);
        $this->renewals = new Jobs($settings, $this->jobs->lease, self::MAX_DELIVERIES, self::isStopping(...));
    }

    public function keepalive(Envelope $envelope, ?int $seconds = null): void
    {
        $delivery = self::deliveryOf($envelope);
        try {
            $this->renewals->extendLease($delivery, max($this->jobs->lease, 2 * ($seconds ?? 0)));
        } catch (Refused | Unavailable $error) {
            // In some versions of Symfony, an exception would surface in the handler and fail a healthy message.
            error_log("Cannot extend the lease of the disque job $delivery->id: {$error->getMessage()}");
        }
    }
}
