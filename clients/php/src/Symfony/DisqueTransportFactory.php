<?php

declare(strict_types=1);

namespace Disque\Symfony;

use Disque\Settings;
use SensitiveParameter;
use Symfony\Component\Messenger\Transport\Receiver\KeepaliveReceiverInterface;
use Symfony\Component\Messenger\Transport\Serialization\SerializerInterface;
use Symfony\Component\Messenger\Transport\TransportFactoryInterface;
use Symfony\Component\Messenger\Transport\TransportInterface;

/** Creates Messenger's transports for `disque://` and `disques://`. Register it as a service. */
final class DisqueTransportFactory implements TransportFactoryInterface
{
    /** @param array<string, mixed> $options */
    public function supports(#[SensitiveParameter] string $dsn, array $options): bool
    {
        return str_starts_with($dsn, 'disque://') || str_starts_with($dsn, 'disques://');
    }

    /** @param array<string, mixed> $options */
    public function createTransport(
        #[SensitiveParameter] string $dsn,
        array $options,
        SerializerInterface $serializer,
    ): TransportInterface {
        unset($options['transport_name']);
        $settings = new Settings($dsn, $options, ['lease', 'block_for']);
        return interface_exists(KeepaliveReceiverInterface::class)
            ? new KeepaliveTransport($settings, $serializer)
            : new DisqueTransport($settings, $serializer);
    }
}
