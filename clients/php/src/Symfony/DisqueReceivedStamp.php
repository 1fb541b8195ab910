<?php

declare(strict_types=1);

namespace Disque\Symfony;

use Disque\Delivery;
use Symfony\Component\Messenger\Stamp\NonSendableStampInterface;
use Throwable;

/**
 * Ties a received message to its job.
 *
 * @internal
 */
final class DisqueReceivedStamp implements NonSendableStampInterface
{
    /** The handler's exception, if no queue has accepted the failed message. */
    public ?Throwable $unsavedFailure = null;

    /** @param int $transportId the `spl_object_id` of the transport that has received the message */
    public function __construct(public readonly Delivery $delivery, public readonly int $transportId)
    {
    }
}
