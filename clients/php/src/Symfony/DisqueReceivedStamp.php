<?php

declare(strict_types=1);

namespace Disque\Symfony;

use Disque\Delivery;
use Symfony\Component\Messenger\Stamp\NonSendableStampInterface;

/**
 * Ties a received message to its job.
 *
 * @internal
 */
final class DisqueReceivedStamp implements NonSendableStampInterface
{
    public function __construct(public readonly Delivery $delivery)
    {
    }
}
